//! `etcdctl updatedir`.

use clap::{ArgMatches, Command};

use super::write::{self, Action};
use crate::change::key_write::flags;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("updatedir")
        .about("Set the TTL of an existing directory.")
        .override_usage("etcdctl updatedir [OPTIONS] --ttl SECONDS KEY")
        .after_help("Example: etcdctl updatedir /services/web --ttl 60")
        .args([
            args::key("Existing directory."),
            args::seconds(
                "ttl",
                "Time to live from now on, in seconds or with a unit.",
            ),
        ]);
    flags::add(command)
}

/// Set the TTL of a directory.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let ttl = args::read_number(matches, "ttl");
    write::run(global, matches, Action::UpdateDirectory { ttl })
}
