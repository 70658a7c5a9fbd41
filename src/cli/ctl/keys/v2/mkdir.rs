//! `etcdctl mkdir`.

use clap::{ArgMatches, Command};

use oxetcd_client::Put;

use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("mkdir")
        .about("Create a directory; fail if it exists.")
        .override_usage("etcdctl mkdir [OPTIONS] KEY")
        .after_help("Example: etcdctl mkdir /services --ttl 120")
        .args([
            args::key("Directory to create; missing parents are created."),
            args::ttl(),
        ])
}

/// Create a directory.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let key = args::read_key(matches)?;
        let put = Put {
            directory: true,
            prev_exist: Some(false),
            ttl: args::read_number(matches, "ttl"),
            ..Put::default()
        };
        session.print_directory(&put.request(key)).await
    })
}
