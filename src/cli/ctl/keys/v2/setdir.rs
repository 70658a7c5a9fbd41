//! `etcdctl setdir`.

use clap::{ArgMatches, Command};

use super::write::{self, Action};
use crate::change::key_write::flags;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("setdir")
        .about("Create a directory, or set the TTL of an existing one.")
        .override_usage("etcdctl setdir [OPTIONS] KEY")
        .after_help("Example: etcdctl setdir /services/web --ttl 60")
        .args([
            args::key("Directory to create; missing parents are created."),
            args::seconds("ttl",
                "Time to live, in seconds or with a unit (default: none for a new directory, unchanged for an existing one).",
            ),
        ]);
    flags::add(command)
}

/// Create a directory, or set its TTL.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let ttl = args::read_number(matches, "ttl");
    write::run(global, matches, Action::SetDirectory { ttl })
}
