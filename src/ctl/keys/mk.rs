//! `etcdctl mk`.

use clap::{ArgMatches, Command};

use crate::client::Put;
use crate::ctl::{Exit, GlobalOptions, args, session};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("mk")
        .about("Create a key; fail if it exists.")
        .override_usage("etcdctl mk [OPTIONS] KEY [VALUE]")
        .after_help("Example: etcdctl mk /lock mine --ttl 30")
        .args(args::writing(
            "Key to create; missing directories are created.",
        ))
}

/// Create a key.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let key = args::read_key(matches)?;
        let put = Put {
            prev_exist: Some(false),
            ..args::read_put(matches)?
        };
        session.print_file(&put.request(key)).await
    })
}
