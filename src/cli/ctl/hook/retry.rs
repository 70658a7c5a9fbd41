//! `etcdctl hook retry`: asks a local hook to retry the changes that have failed.

use std::path::Path;

use clap::{ArgMatches, Command};
use serde_json::json;

use oxetcd_agent::hook::request_retry;

use crate::frame::args;
use crate::{Exit, GlobalOptions};

pub(crate) fn command() -> Command {
    Command::new("retry")
        .about("Let a hook of this host try again what it has rolled back, or the events that have failed.")
        .after_help("Example: etcdctl hook retry app")
        .arg(args::required("name", "NAME", "Name of the hook."))
}

/// Asks the named hook to try applying its keys again. `directory` is the state directory.
pub(crate) fn run(
    global: &GlobalOptions,
    matches: &ArgMatches,
    directory: &Path,
) -> Result<(), Exit> {
    let name = args::text(matches, "name").unwrap_or_default();
    request_retry(directory, name).map_err(|error| Exit::usage(format!("hook retry: {error}")))?;
    let text = format!("{name} will try its keys again; see etcdctl hook status\n");
    let json = json!({ "name": name });
    global.output.print_report(&text, &json)
}
