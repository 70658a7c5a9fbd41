//! `etcdctl mk`.

use clap::{ArgMatches, Command};

use oxetcd_client::Put;

use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("mk")
        .about("Create a key; fail if it exists.")
        .override_usage("etcdctl mk [OPTIONS] KEY [VALUE]")
        .after_help("Example: etcdctl mk /lock mine --ttl 30");
    super::write::add_value_args(command, "Key to create; missing directories are created.")
}

/// Create a key.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let conditions = Put {
        prev_exist: Some(false),
        ..Put::default()
    };
    super::write::put(global, matches, conditions)
}
