//! `etcdctl rmdir`.

use clap::{ArgMatches, Command};

use super::write::{self, Action};
use crate::change::key_write::flags;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("rmdir")
        .about("Remove an empty directory, or a key.")
        .override_usage("etcdctl rmdir [OPTIONS] KEY")
        .after_help("Example: etcdctl rmdir /services")
        .args([args::key("Directory to remove.")]);
    flags::add(command)
}

/// Remove a directory.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    write::run(global, matches, Action::RemoveDirectory)
}
