//! `etcdctl completion`: a shell's completion script for commands and flags.

use clap::{ArgMatches, Command, value_parser};
use clap_complete::Shell;

use oxetcd_system::host::client_name;

use crate::terminal::output;
use crate::{Exit, GlobalOptions, args};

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

/// Print the completion script.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let Some(shell) = matches.get_one::<Shell>("shell") else {
        return Err(Exit::usage("completion: expected the name of a shell"));
    };
    let mut text = Vec::new();
    clap_complete::generate(
        *shell,
        &mut crate::command(global.mode),
        client_name::get(),
        &mut text,
    );
    output::print(&String::from_utf8_lossy(&text))?;
    Ok(())
}
