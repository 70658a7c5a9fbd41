//! `etcdctl completion`: a shell's completion script for commands and flags.
//!
//! The scripts for bash, zsh and fish know no command. At each Tab they run `etcdctl completion SHELL --for -- WORD...`,
//! whose last word is the one at the cursor, and offer what `choices` finds. So they are short, and follow the default API.

mod choices;

use std::ffi::OsString;

use clap::{ArgMatches, Command, value_parser};
use clap_complete::Shell;

use oxetcd_system::host::client_name;

use crate::frame::args;
use crate::frame::mode::Mode;
use crate::frame::terminal::output;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let name = client_name::get();
    Command::new("completion")
        .about("Print the completion script for a shell.")
        .after_help(format!(
            "Examples:\n  \
             source <(etcdctl completion bash)\n  \
             etcdctl completion zsh > /usr/share/zsh/vendor-completions/_{name}\n  \
             etcdctl completion fish > ~/.config/fish/completions/{name}.fish",
        ))
        .arg(
            args::required("shell", "SHELL", "Shell to print the script for.")
                .value_parser(value_parser!(Shell)),
        )
}

/// Prints the completion script.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let Some(&shell) = matches.get_one::<Shell>("shell") else {
        return Err(Exit::usage("completion: expected the name of a shell"));
    };

    let text = if let Some(script) = find_script(shell) {
        script.replace("etcdctl", client_name::get())
    } else {
        let (mut command, mut script) = (crate::command(global.mode), Vec::new());
        clap_complete::generate(shell, &mut command, client_name::get(), &mut script);
        String::from_utf8_lossy_owned(script)
    };
    Ok(output::print(&text)?)
}

/// Returns the words to complete, if `arguments` are the query of a script.
pub(crate) fn find_query(arguments: &[OsString]) -> Option<&[OsString]> {
    let ([_, verb, _, switch, separator], words) = arguments.split_first_chunk()?;
    (verb == "completion" && switch == "--for" && separator == "--").then_some(words)
}

/// Prints the choices for the last of `words`. No invalid setting stops it, because the scripts cannot show an error.
pub(crate) fn answer_query(words: &[OsString]) -> Result<(), Exit> {
    let root = crate::command(Mode::read().unwrap_or(Mode::Own));
    let words = Vec::from_iter(words.iter().map(|word| word.to_string_lossy().into_owned()));
    Ok(output::print(&choices::find(&root, &words).format())?)
}

fn find_script(shell: Shell) -> Option<&'static str> {
    let scripts = [
        (Shell::Bash, include_str!("etcdctl.bash")),
        (Shell::Zsh, include_str!("etcdctl.zsh")),
        (Shell::Fish, include_str!("etcdctl.fish")),
    ];
    let (_, script) = scripts.into_iter().find(|(other, _)| *other == shell)?;
    Some(script)
}
