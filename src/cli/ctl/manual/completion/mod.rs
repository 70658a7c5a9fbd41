//! `etcdctl completion`: a shell's completion script for commands and flags.
//!
//! The scripts for bash, zsh and fish know no command. At each Tab they run `etcdctl completion SHELL --for -- WORD...`,
//! whose last word is the one at the cursor, and offer what `choices` finds. So they are short, and follow the default API.

mod choices;

use std::ffi::OsString;

use clap::{ArgMatches, Command, value_parser};
use clap_complete::Shell;

use oxetcd_system::host::client_name;

use crate::terminal::output;
use crate::{Exit, GlobalOptions, args};

/// The hidden switch with which a script asks for choices.
const QUERY: &str = "for";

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
        .args([
            args::required("shell", "SHELL", "Shell to print the script for.")
                .value_parser(value_parser!(Shell)),
            args::switch(QUERY, "").hide(true),
            args::command().requires(QUERY).hide(true),
        ])
}

/// Prints the completion script, or the response to its query.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let Some(&shell) = matches.get_one::<Shell>("shell") else {
        return Err(Exit::usage("completion: expected the name of a shell"));
    };

    let text = if matches.get_flag(QUERY) {
        let to_text = |word: &OsString| word.to_string_lossy().into_owned();
        let words = Vec::from_iter(args::read_command(matches).iter().map(to_text));
        choices::find(&crate::command(global.mode), &words).format()
    } else if let Some(script) = find_script(shell) {
        script.replace("etcdctl", client_name::get())
    } else {
        let (mut command, mut script) = (crate::command(global.mode), Vec::new());
        clap_complete::generate(shell, &mut command, client_name::get(), &mut script);
        String::from_utf8_lossy(&script).into_owned()
    };
    Ok(output::print(&text)?)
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
