//! `etcdctl cluster-version`.

use clap::{ArgMatches, Command};
use hyper::Method;
use serde::Deserialize;

use crate::frame::session;
use crate::frame::terminal::output;
use crate::{Exit, GlobalOptions, Output};

const ENDPOINT: &str = "/v2/cluster-version";

#[derive(Deserialize)]
struct Versions {
    version: u32,
}

/// Returns the command line.
pub(crate) fn command() -> Command {
    Command::new("cluster-version")
        .about("Print the cluster version, or raise it after an upgrade.")
        .after_help("Example: etcdctl cluster-version")
        .subcommand(
            Command::new("raise")
                .about("Raise the cluster version. Older releases cannot be members afterwards.")
                .after_help("Example: etcdctl cluster-version raise\n\n\
                     All members must be running and upgraded. It cannot be undone: save a backup first."),
        )
}

/// Prints the cluster version, after raising it if asked to.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let method = match matches.subcommand() {
        Some(_) => Method::PUT,
        None => Method::GET,
    };
    session::run(global, async |session| {
        let response = session.request(method, ENDPOINT, None).await?;
        if response.status == 404 {
            return Err(Exit::refused(format!(
                "{} runs a release without cluster versions: upgrade all members first",
                response.member
            )));
        }
        Exit::unless_success(&response)?;
        if session.output == Output::Json {
            return Ok(output::print(&String::from_utf8_lossy(&response.body))?);
        }
        let Versions { version } = serde_json::from_slice(&response.body)
            .map_err(|error| Exit::refused(format!("{ENDPOINT}: {error}")))?;
        Ok(output::print(&format!("{version}\n"))?)
    })
}
