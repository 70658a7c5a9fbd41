//! `etcdctl completion`: a shell's completion script for commands and flags.

use clap::{ArgMatches, Command, value_parser};
use clap_complete::Shell;

use crate::terminal::output;
use crate::{Exit, GlobalOptions, args};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("completion")
        .about("Print the completion script for a shell.")
        .after_help(
            "Examples:\n  \
             source <(etcdctl completion bash)\n  \
             etcdctl completion zsh > /usr/share/zsh/vendor-completions/_etcdctl\n  \
             etcdctl completion fish > ~/.config/fish/completions/etcdctl.fish",
        )
        .arg(
            args::required("shell", "SHELL", "Shell to print the script for.")
                .value_parser(value_parser!(Shell)),
        )
}

/// Print the completion script.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let Some(shell) = matches.get_one::<Shell>("shell") else {
        return Err(Exit::usage("completion: expected the name of a shell"));
    };
    let mut text = Vec::new();
    clap_complete::generate(
        *shell,
        &mut crate::command(global.mode),
        "etcdctl",
        &mut text,
    );
    output::print(&String::from_utf8_lossy(&text))?;
    Ok(())
}
