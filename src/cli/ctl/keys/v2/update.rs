//! `etcdctl update`.

use clap::{ArgMatches, Command};

use oxetcd_client::Put;

use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("update")
        .about("Overwrite a key; fail if it does not exist.")
        .override_usage("etcdctl update [OPTIONS] KEY [VALUE]")
        .after_help("Example: etcdctl update /message bye");
    super::write::add_value_args(command, "Key to write.")
}

/// Write an existing key.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let conditions = Put {
        prev_exist: Some(true),
        ..Put::default()
    };
    super::write::put(global, matches, conditions)
}
