//! The output of `-h` in every program: the part of a command's help that fits one screen. `--help` has the rest.
//!
//! A summary has the first sentence of each description, and the first examples. If the screen is too small for all
//! commands and flags, it describes those of the examples first, then the others in their order, and only names the rest.

use std::ffi::OsString;

use clap::builder::StyledStr;
use clap::{Arg, Command};
use textwrap::{Options, WordSplitter, WrapAlgorithm};

use super::argv;

/// The size of the screen. Its 24th line is left for the shell's prompt.
const LINES_MAX: usize = 23;
const COLUMNS_MAX: usize = 80;

const EXAMPLES_MAX: usize = 2;

/// The width of the longest label that shares a line with its description.
const LABEL_COLUMNS_MAX: usize = 25;

pub struct Summary {
    /// The paragraphs above the list.
    pub(super) introduction: Vec<String>,
    pub(super) heading: &'static str,
    pub(super) rows: Vec<Row>,
    /// The flags that are only named, even if there is room.
    pub(super) other_flags: Vec<String>,
    /// The last sentence, which says where the rest is.
    pub footer: String,
}

/// A subcommand or an argument.
pub(super) struct Row {
    /// The word that the user types, such as `--ttl`.
    pub(super) name: String,
    /// The left column, such as `--ttl <SECONDS>`.
    pub(super) label: String,
    pub(super) help: String,
    /// Whether the row gets room before the others.
    pub(super) is_preferred: bool,
}

/// Returns whether a command line that asks for help does so with `-h`.
pub fn is_requested(arguments: impl IntoIterator<Item = OsString>) -> bool {
    let request = arguments
        .into_iter()
        .find_map(|word| match argv::split_flag(word.to_str()?)? {
            ("h", _) => Some(true),
            ("help", _) => Some(false),
            _ => None,
        });
    request.unwrap_or(false)
}

/// Returns the command whose help the normalized `words` ask for.
pub fn find_subject<'a>(root: &'a Command, words: &[OsString]) -> &'a Command {
    let before_flag = words.iter().skip(1).take_while(|word| *word != "--help");
    before_flag.fold(root, |command, word| {
        command.find_subcommand(word).unwrap_or(command)
    })
}

impl Summary {
    /// Summarizes a built command.
    pub fn new(command: &Command) -> Self {
        let examples = select_examples(&to_text(command.get_after_help()));
        let usage = to_text(Some(&command.clone().render_usage()));
        let introduction = [
            to_text(command.get_before_help()),
            fill("", first_sentence(&to_text(command.get_about())), 0),
            fill("", &usage, "Usage: ".len()),
            examples.clone(),
        ];

        let is_shown = |argument: &&Arg| !argument.is_hide_set() && argument.get_id() != "help";
        let flags = command.get_arguments().filter(|flag| !flag.is_positional());
        let arguments = command.get_positionals().chain(flags).filter(is_shown);
        let arguments = arguments.map(|argument| Row::from_argument(argument, &examples));

        let (heading, rows, other_flags) = if command.has_subcommands() {
            let subcommands = command
                .get_subcommands()
                .filter(|inner| !inner.is_hide_set() && inner.get_name() != "help")
                .map(|inner| Row::from_command(inner, &examples));
            let flags = arguments.map(|row| row.name);
            ("Commands", subcommands.collect(), flags.collect())
        } else {
            ("Arguments", arguments.collect(), Vec::new())
        };

        Self {
            introduction: introduction.into(),
            heading,
            rows,
            other_flags,
            footer: String::from("--help has the details."),
        }
    }

    /// Returns the screen, with as many descriptions as fit.
    pub fn format(&self) -> String {
        let mut described = Vec::from_iter(0..self.rows.len());
        described.sort_by_key(|position| !self.rows[*position].is_preferred);

        loop {
            let text = self.format_with(&described);
            if text.lines().count() <= LINES_MAX || described.pop().is_none() {
                return text;
            }
        }
    }

    /// Returns the screen that describes the rows at these positions, and names the others.
    fn format_with(&self, described: &[usize]) -> String {
        let (mut rows, mut names) = (Vec::new(), Vec::new());
        for (position, row) in self.rows.iter().enumerate() {
            if described.contains(&position) {
                rows.push(row);
            } else {
                names.push(row.name.as_str());
            }
        }
        names.extend(self.other_flags.iter().map(String::as_str));

        let mut list = Vec::new();
        if !rows.is_empty() {
            list.push(format!("{}:", self.heading));
            list.extend(format_rows(&rows));
        }

        let mut ending = Vec::new();
        if !names.is_empty() {
            ending.push(fill("Also: ", &names.join(", "), "Also: ".len()));
        }
        ending.push(fill("", &self.footer, 0));

        let mut paragraphs = self.introduction.clone();
        paragraphs.extend([list.join("\n"), ending.join("\n")]);
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n\n") + "\n"
    }
}

impl Row {
    fn from_command(command: &Command, examples: &str) -> Self {
        let name = command.get_name();
        Self {
            name: name.to_owned(),
            label: name.to_owned(),
            help: first_sentence(&to_text(command.get_about())).to_owned(),
            is_preferred: has_word(examples, name),
        }
    }

    fn from_argument(argument: &Arg, examples: &str) -> Self {
        let long = argument.get_long().map(|long| format!("--{long}"));
        let short = argument.get_short().map(|short| format!("-{short}"));
        let label = match (&short, &long) {
            (Some(short), Some(_)) => format!("{short}, {argument}"),
            _ => argument.to_string(),
        };
        let mut spellings = long.iter().chain(&short);
        let is_in_example = spellings.any(|flag| has_word(examples, flag));

        let mut help = first_sentence(&to_text(argument.get_help())).to_owned();
        let values = list_values(argument);
        if !values.is_empty() {
            help += &format!(" [{}]", values.join(", "));
        }

        Self {
            name: long.unwrap_or_else(|| argument.to_string()),
            label,
            help,
            is_preferred: argument.is_positional() || is_in_example,
        }
    }
}

/// Lists the values among which the user must choose, if the argument has such a list.
pub fn list_values(argument: &Arg) -> Vec<String> {
    let values = argument.get_possible_values();
    let shown = values.iter().filter(|value| !value.is_hide_set());
    shown.map(|value| value.get_name().to_owned()).collect()
}

pub fn first_sentence(text: &str) -> &str {
    text.find(". ").map_or(text, |end| &text[..=end])
}

/// Returns a help text without its styles; empty if there is none.
pub fn to_text(text: Option<&StyledStr>) -> String {
    text.map(ToString::to_string).unwrap_or_default()
}

fn has_word(text: &str, wanted: &str) -> bool {
    text.split([' ', '\n', '=']).any(|word| word == wanted)
}

/// Returns the paragraph with the first examples of `help`. Skips those that are too wide, because a command that is
/// broken into lines cannot be pasted.
fn select_examples(help: &str) -> String {
    let mut paragraphs = help.split("\n\n");
    let Some(paragraph) = paragraphs.find(|text| text.starts_with("Example")) else {
        return String::new();
    };

    // A list with comments is one script.
    if paragraph.contains("\n  #") {
        return paragraph.to_owned();
    }

    // Any other indentation marks an explanation.
    let commands = paragraph.lines().filter_map(|line| {
        let command = line.strip_prefix("Example: ").or(line.strip_prefix("  "))?;
        (!command.starts_with(' ')).then(|| format!("  {command}"))
    });
    let fitting = commands.filter(|line| line.len() <= COLUMNS_MAX);

    match Vec::from_iter(fitting.take(EXAMPLES_MAX)).as_slice() {
        [] => String::new(),
        [only] => format!("Example:\n{only}"),
        several => format!("Examples:\n{}", several.join("\n")),
    }
}

fn format_rows(rows: &[&Row]) -> Vec<String> {
    let widths = rows.iter().map(|row| row.label.len());
    let width = widths.filter(|width| *width <= LABEL_COLUMNS_MAX).max();
    let width = width.unwrap_or(0);
    let indent = width + 4;

    let mut lines = Vec::new();
    for Row { label, help, .. } in rows {
        if label.len() <= width {
            lines.push(fill(&format!("  {label:width$}  "), help, indent));
        } else {
            lines.push(format!("  {label}"));
            lines.push(fill(&" ".repeat(indent), help, indent));
        }
    }
    lines
}

fn fill(lead: &str, text: &str, indent: usize) -> String {
    wrap(lead, text, indent, COLUMNS_MAX)
}

/// Breaks `text` into lines of `width` columns. The first one begins with `lead`, and the others with `indent` spaces.
pub fn wrap(lead: &str, text: &str, indent: usize, width: usize) -> String {
    let paragraph = Vec::from_iter(text.split_whitespace()).join(" ");
    if paragraph.is_empty() {
        return lead.to_owned();
    }

    // Keep each flag and each URL on one line.
    let indentation = " ".repeat(indent);
    let options = Options::new(width)
        .initial_indent(lead)
        .subsequent_indent(&indentation)
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation)
        .wrap_algorithm(WrapAlgorithm::FirstFit);
    textwrap::fill(&paragraph, options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_screen_prefers_the_flags_of_the_examples_and_names_the_rest() {
        let flags = ('a'..='z').map(|letter| {
            let name = letter.to_string().repeat(2);
            Arg::new(name.clone()).long(name).help("Do it. Details.")
        });
        let mut command = Command::new("tool")
            .about("Work. Details.")
            .after_help(format!(
                "Examples:\n  tool {:x<80}\n  tool --zz\n\nDetails.",
                ""
            ))
            .args(flags.map(|flag| flag.action(clap::ArgAction::SetTrue)));
        command.build();

        let described = String::from_iter(
            "abcdefghijz"
                .chars()
                .map(|letter| format!("  --{letter}{letter}  Do it.\n")),
        );
        assert_eq!(
            Summary::new(&command).format(),
            format!(
                "Work.\n\nUsage: tool [OPTIONS]\n\nExample:\n  tool --zz\n\nArguments:\n{described}\n\
                 Also: --kk, --ll, --mm, --nn, --oo, --pp, --qq, --rr, --ss, --tt, --uu, --vv,\n      \
                 --ww, --xx, --yy\n--help has the details.\n"
            )
        );
    }

    #[test]
    fn the_first_request_for_help_counts() {
        for (line, is_summary) in [
            ("set -h", true),
            ("-h=true --help", true),
            ("exec-watch -help /a -- df -h", false),
            ("help set", false),
        ] {
            let words = line.split(' ').map(OsString::from);
            assert_eq!(is_requested(words), is_summary, "{line}");
        }
    }
}
