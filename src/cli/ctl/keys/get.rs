//! `etcdctl get`.

use clap::{ArgMatches, Command};

use oxetcd_client::Get;

use crate::v3::hints;
use crate::{Exit, GlobalOptions, args, session};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("get")
        .about("Print the value of a key.")
        .override_usage("etcdctl get [OPTIONS] KEY")
        .after_help("Example: etcdctl get /message")
        .args([
            args::key("Key to read."),
            args::rest(),
            args::switch("sort", "Accepted for compatibility; has no effect."),
            args::switch(
                "consistent",
                "Make the read linearizable; without this flag, a member may return a stale value.",
            )
            // As in etcdctl 2.
            .alias("quorum"),
        ])
}

/// Print a value.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let key = args::read_key(matches)?;
        let get = Get {
            sorted: matches.get_flag("sort"),
            consistent: matches.get_flag("consistent"),
            ..Get::default()
        };
        let (answer, event) = hints::read_tree(session, key, &get).await?;
        if event.node.dir {
            let key = event.node.shown_key();
            return Err(Exit::plain(1, format!("{key}: is a directory")));
        }
        Ok(session.output.print_file(&answer, &event)?)
    })
}
