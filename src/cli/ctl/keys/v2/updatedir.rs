//! `etcdctl updatedir`.

use clap::{ArgMatches, Command};

use super::directory;
use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("updatedir")
        .about("Set the TTL of an existing directory.")
        .override_usage("etcdctl updatedir --ttl SECONDS KEY")
        .after_help("Example: etcdctl updatedir /services/web --ttl 60")
        .args([
            args::key("Existing directory."),
            args::seconds(
                "ttl",
                "Time to live from now on, in seconds or with a unit.",
            ),
        ])
}

/// Set the TTL of a directory.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let key = args::read_key(matches)?;
        directory::refresh(session, key, args::read_number(matches, "ttl")).await
    })
}
