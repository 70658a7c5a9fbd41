//! `-` as a path. It is stdin or stdout where the help of the argument says so, and an error everywhere else.
//!
//! Taking it for a file name would let a pipeline succeed without its data.

use std::path::Path;

use clap::{Arg, ArgMatches, Command, ValueHint};

use crate::Exit;

/// The words by which the help of an argument declares that its command handles `-`, as in "Keys file; - for stdin."
const DECLARATION: &str = " - for ";

pub(crate) fn is_dash(path: impl AsRef<Path>) -> bool {
    path.as_ref().as_os_str() == "-"
}

/// Refuses `-` for each path argument of `command` and its subcommands that does not declare a meaning for it.
pub(crate) fn check(command: &Command, matches: &ArgMatches) -> Result<(), Exit> {
    for argument in command
        .get_arguments()
        .filter(|argument| needs_real_path(argument))
    {
        let mut values = matches
            .get_raw(argument.get_id().as_str())
            .unwrap_or_default();
        if values.any(is_dash) {
            return Err(Exit::usage(format!(
                "{argument}: - cannot stand for stdin or stdout here; give a path, such as ./- for that name"
            )));
        }
    }

    if let Some((name, inner)) = matches.subcommand()
        && let Some(subcommand) = command.find_subcommand(name)
    {
        check(subcommand, inner)?;
    }
    Ok(())
}

fn needs_real_path(argument: &Arg) -> bool {
    let is_path = matches!(
        argument.get_value_hint(),
        ValueHint::AnyPath | ValueHint::FilePath | ValueHint::DirPath
    );
    let help = argument.get_help();
    is_path && !help.is_some_and(|help| help.to_string().contains(DECLARATION))
}
