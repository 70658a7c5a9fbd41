//! `etcdctl site diff`: shows the files that a host has refused to overwrite.

use clap::{ArgMatches, Command};
use serde_json::json;

use crate::frame::terminal::diff::to_safe_line;
use crate::frame::{args, session};
use crate::{Exit, GlobalOptions};

pub(super) fn command() -> Command {
    Command::new("diff")
        .about("Show how the files differ that a host last refused to overwrite.")
        .after_help(
            "Example: etcdctl site diff h2\nNeeds the role root. The output may contain secrets.",
        )
        .arg(args::required("host", "HOST", "Name of the host."))
}

pub(super) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let host = args::text(matches, "host").unwrap_or_default();

    session::run(global, async |session| {
        let Some(diff) = session.client.fetch_refused_diff(host).await? else {
            return Err(Exit::refused(format!(
                "{host} has reported no file that it refused to overwrite; see etcdctl host list"
            )));
        };

        let lines = diff.split_terminator('\n');
        let text = String::from_iter(lines.map(|line| to_safe_line(line.as_bytes()) + "\n"));
        session
            .output
            .print_result(&text, &json!({ "host": host, "diff": diff }))
    })
}
