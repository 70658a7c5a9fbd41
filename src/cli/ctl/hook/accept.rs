//! `etcdctl hook accept`: resumes hooks that paused themselves because the cluster was replaced by
//! one that lacks their keys.

use std::path::Path;

use clap::{ArgMatches, Command, CommandFactory, Parser};
use serde_json::json;

use oxetcd_agent::hook::accept_cluster;

use crate::frame::args;
use crate::{Exit, GlobalOptions};

#[derive(Parser)]
#[command(
    name = "accept",
    about = "Let the held hooks of this host follow a new cluster that lacks their keys.",
    after_help = "Example: etcdctl hook accept app\n\
                  The missing keys then count as deleted. etcdctl hook run --once shows how the files would change."
)]
struct Accept {
    #[arg(
        value_name = "NAME",
        help = "Hooks to release (default: all that are held)."
    )]
    names: Vec<String>,
}

pub(crate) fn command() -> Command {
    Accept::command()
}

/// Runs `etcdctl hook accept`, and prints the names of the hooks that it resumes. Those hooks had
/// paused because the cluster was replaced by one that lacks their keys. `directory` holds the
/// hooks' state files.
pub(crate) fn run(
    global: &GlobalOptions,
    matches: &ArgMatches,
    directory: &Path,
) -> Result<(), Exit> {
    let Accept { names } = args::parse(matches)?;
    let names = accept_cluster(directory, &names)
        .map_err(|error| Exit::usage(format!("hook accept: {error}")))?;

    let text = if names.is_empty() {
        String::from("no hook is held\n")
    } else {
        format!(
            "{} will follow the new cluster; see etcdctl hook status\n",
            names.join(", ")
        )
    };
    global
        .output
        .print_report(&text, &json!({ "names": names }))
}
