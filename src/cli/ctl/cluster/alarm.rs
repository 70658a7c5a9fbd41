//! `etcdctl alarm list` and `etcdctl alarm disarm`.

use clap::{ArgMatches, Command};
use hyper::Method;
use serde::Deserialize;

use crate::frame::session;
use crate::frame::terminal::output;
use crate::{Exit, GlobalOptions, Output};

/// The endpoint of the alarms.
const PAGE: &str = "/v2/alarms";

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("alarm")
        .about("List or disarm the alarms that stop writes.")
        .subcommand_required(true)
        .after_help(
            "Example: etcdctl alarm list\n\
             \n\
             NOSPACE clears by itself once the disk has free space and the store is below -quota-backend-bytes.",
        )
        .subcommands([
            Command::new("list")
                .about("List the active alarms.")
                .after_help("Example: etcdctl alarm list"),
            Command::new("disarm")
                .about("Clear all alarms; a member raises an alarm again if its cause remains.")
                .after_help("Example: etcdctl alarm disarm"),
        ])
}

#[derive(Deserialize)]
struct List {
    alarms: Vec<Active>,
}

#[derive(Deserialize)]
struct Active {
    #[serde(rename = "memberID")]
    member_id: String,
    name: String,
    alarm: String,
    reason: String,
}

/// List the alarms, or end them and list those that were active.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let method = match matches.subcommand_name() {
        Some("disarm") => Method::DELETE,
        _ => Method::GET,
    };
    session::run(global, async |session| {
        let answer = session.request(method, PAGE, None).await?;
        Exit::unless_success(&answer)?;
        if session.output == Output::Json {
            return Ok(output::print(&String::from_utf8_lossy(&answer.body))?);
        }
        let list: List = serde_json::from_slice(&answer.body)
            .map_err(|error| Exit::refused(format!("{PAGE}: {error}")))?;
        let lines = list.alarms.iter().map(|active| {
            let Active {
                member_id,
                name,
                alarm,
                reason,
            } = active;
            format!("memberID:{member_id} alarm:{alarm} ({name}: {reason})\n")
        });
        Ok(output::print(&lines.collect::<String>())?)
    })
}
