//! `etcdctl get`.

use clap::{ArgMatches, Command};

use oxetcd_client::Get;
use oxetcd_system::net::watch::EXACT_PARAMETER;

use crate::frame::{args, session};
use crate::keys::v3::hints;
use crate::{Exit, GlobalOptions};

/// The parameters of a linearizable read. Every server of the v2 API knows `quorum`, but etcd 2 ignores `consistent`.
const LINEARIZABLE: &[&str] = &["quorum=true", EXACT_PARAMETER];

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("get")
        .about("Print the value of a key.")
        .override_usage("etcdctl get [OPTIONS] KEY")
        .after_help("Example: etcdctl get /message")
        .args([
            args::key("Key to read."),
            args::switch("sort", "Accepted for compatibility; has no effect."),
            args::switch(
                "consistent",
                "Make the read linearizable, which is the default.",
            )
            // As in etcdctl 2.
            .alias("quorum")
            .short('q'),
            args::switch(
                "local",
                "Print the value that the member has, which needs no quorum and may be stale.",
            )
            .conflicts_with("consistent"),
        ])
}

/// Print a value.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let parameters = if matches.get_flag("local") {
        super::EXACT
    } else {
        LINEARIZABLE
    };
    session::run(&global.with_parameters(parameters), async |session| {
        let key = args::read_key(matches)?;
        let get = Get {
            sorted: matches.get_flag("sort"),
            consistent: matches.get_flag("consistent"),
            ..Get::default()
        };
        let (answer, event) = hints::read_tree(session, key, &get)
            .await
            .map_err(suggest_local)?;
        if event.node.dir {
            let key = event.node.shown_key();
            return Err(Exit::plain(1, format!("{key}: is a directory")));
        }
        Ok(session.output.print_file(&answer, &event)?)
    })
}

/// Names `--local` if the read has failed for lack of a quorum.
fn suggest_local(mut exit: Exit) -> Exit {
    if exit.lacks_quorum() {
        exit.message +=
            "\nhint: get --local prints the value that one member has, which may be stale";
    }
    exit
}
