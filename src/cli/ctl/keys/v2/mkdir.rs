//! `etcdctl mkdir`.

use clap::{ArgMatches, Command};

use super::write::{self, Action};
use crate::change::key_write::flags;
use crate::frame::args;
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    let command = Command::new("mkdir")
        .about("Create a directory; fail if it exists.")
        .override_usage("etcdctl mkdir [OPTIONS] KEY")
        .after_help("Example: etcdctl mkdir /services --ttl 120")
        .args([
            args::key("Directory to create; missing parents are created."),
            args::ttl(),
        ]);
    flags::add(command)
}

/// Create a directory.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let ttl = args::read_number(matches, "ttl");
    write::run(global, matches, Action::MakeDirectory { ttl })
}
