//! Finds what the user may type at the cursor. The shell then selects the choices that match the word there.

use clap::builder::StyledStr;
use clap::{Arg, ArgAction, Command, ValueHint};

use oxetcd_system::config::{argv, summary};
use oxetcd_system::host::client_name;

pub(super) enum Choices {
    /// Words, each with its description, which may be empty.
    Words(Vec<(String, String)>),
    Files,
    Directories,
}

impl Choices {
    /// Returns the response that the scripts read: a line with the kind, and a line `WORD<Tab>DESCRIPTION` for each word.
    pub(super) fn format(&self) -> String {
        match self {
            Self::Files => String::from("files\n"),
            Self::Directories => String::from("directories\n"),
            Self::Words(words) => {
                let lines = words.iter().map(|(word, help)| format!("{word}\t{help}\n"));
                String::from("words\n") + &String::from_iter(lines)
            }
        }
    }
}

/// Returns the choices for the last of `words`, which follow the program's name. For `--flag=`, these are only the values.
pub(super) fn find(root: &Command, words: &[String]) -> Choices {
    let Some((current, earlier)) = words.split_last() else {
        return list_subcommands(root);
    };

    let mut command = root;
    let mut positionals = 0;
    let mut has_separator = false;
    let mut earlier = earlier.iter();
    while let Some(word) = earlier.next() {
        if has_separator {
            positionals += 1;
        } else if word == "--" {
            has_separator = true;
        } else if let Some((name, value)) = argv::split_flag(word) {
            let flag = argv::find_flag(command, name).filter(|flag| takes_next_word(flag));
            if let (Some(flag), None) = (flag, value)
                && earlier.next().is_none()
            {
                return list_values(flag);
            }
        } else if let Some(inner) = command.find_subcommand(word) {
            command = inner;
        } else {
            positionals += 1;
        }
    }

    if has_separator {
        return Choices::Files;
    }
    if let Some((name, Some(_))) = argv::split_flag(current) {
        return argv::find_flag(command, name).map_or(Choices::Words(Vec::new()), list_values);
    }
    if current.starts_with('-') {
        return list_flags(command);
    }
    if command.has_subcommands() && positionals == 0 {
        return list_subcommands(command);
    }

    find_positional(command, positionals).map_or_else(|| list_flags(command), list_values)
}

fn takes_next_word(flag: &Arg) -> bool {
    flag.get_action().takes_values() && !flag.is_require_equals_set()
}

/// Returns the argument that takes the word after `position` others.
fn find_positional(command: &Command, position: usize) -> Option<&Arg> {
    let shown = command
        .get_positionals()
        .filter(|argument| !argument.is_hide_set());
    let takes_several = |argument: &Arg| {
        let has_range = argument
            .get_num_args()
            .is_some_and(|range| range.max_values() > 1);
        has_range || matches!(argument.get_action(), ArgAction::Append)
    };

    let (_, argument) = shown
        .enumerate()
        .find(|(index, argument)| *index == position || takes_several(argument))?;
    Some(argument)
}

fn list_subcommands(command: &Command) -> Choices {
    let mut words = Vec::new();
    for inner in command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
    {
        let names = inner.get_name_and_visible_aliases().into_iter();
        words.extend(names.map(|name| (name.to_owned(), describe(inner.get_about()))));
    }
    Choices::Words(words)
}

fn list_flags(command: &Command) -> Choices {
    let mut words = Vec::new();
    for flag in command.get_arguments().filter(|flag| !flag.is_hide_set()) {
        let longs = flag.get_long_and_visible_aliases().unwrap_or_default();
        let longs = longs.into_iter().map(|long| format!("--{long}"));
        let short = flag.get_short().map(|short| format!("-{short}"));
        words.extend(
            longs
                .chain(short)
                .map(|word| (word, describe(flag.get_help()))),
        );
    }
    Choices::Words(words)
}

fn list_values(argument: &Arg) -> Choices {
    let values = summary::list_values(argument);
    if !values.is_empty() {
        Choices::Words(Vec::from_iter(
            values.into_iter().map(|value| (value, String::new())),
        ))
    } else if argument.get_value_hint() == ValueHint::DirPath {
        Choices::Directories
    } else {
        Choices::Files
    }
}

fn describe(help: Option<&StyledStr>) -> String {
    let help = summary::to_text(help);
    summary::first_sentence(&client_name::adapt_help(&help)).replace(['\n', '\t'], " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::mode::Mode;

    #[test]
    fn the_choices_depend_on_the_earlier_words() {
        let root = crate::command(Mode::Own);
        for (line, offered, omitted) in [
            ("", "hook\tManage the hooks", "\nman\t"),
            ("-C hook --debug v3 lease ", "\nkeep-alive\t", "\nhook\t"),
            ("help hook ", "\ncheck\t", "\nset\t"),
            ("set /a --", "\n--endpoints\t", "--keepalive-time"),
            ("set -m --output -", "\n--undo-on-failure\t", "\njson\t"),
            ("export -api ", "words\nv2\t\nv3\t\n", "--"),
            ("export --api=v", "words\nv2\t\nv3\t\n", "--"),
            ("announce --ephemeral ", "files\n", "true"),
            ("completion ", "\nfish\t\n", "--"),
            ("completion fish ", "\n--help\t", "--for"),
            ("hook run --dir ", "directories\n", "words"),
            ("site join a.deb b.deb ", "files\n", "words"),
            ("exec-watch /a -- df -", "files\n", "words"),
        ] {
            let words = Vec::from_iter(line.split(' ').map(String::from));
            let response = find(&root, &words).format();
            assert!(
                response.contains(offered) && !response.contains(omitted),
                "{line}: {response}"
            );
        }
    }
}
