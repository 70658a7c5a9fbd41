//! `etcdctl doctor`: the state of the cluster, checked, with what to do.

use std::path::Path;

use clap::{ArgMatches, Command};

use super::diagnosis::diagnose;
use super::finding::{Finding, Level, finding, name_level};
use super::rollouts::{HaltDetails, RolloutSurvey};
use super::survey::{SPLIT_ADVICE, Survey, confirm_quorum};
use super::{cas, expiry, exposure, fleet, host};
use crate::cluster::members;
use crate::frame::args;
use crate::frame::hook_directories::STATE_DIRECTORY;
use crate::frame::session::{self, Session};
use crate::frame::terminal::table;
use crate::hook::other_etcd;
use crate::{Exit, GlobalOptions, Output};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("doctor")
        .about("Diagnose the cluster and the certificates, hooks, services and backups of its hosts, and suggest fixes.")
        .after_help(
            "Example: etcdctl doctor\n\
             \n\
             The exit status is 5 if there is a problem; warnings do not change it.",
        )
        .arg(
            args::option("state-dir", "DIRECTORY", "State directory of the hooks.")
                .default_value(STATE_DIRECTORY),
        )
}

/// Runs all checks.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let outcome = session::run(global, async |session| {
        let hooks = args::text(matches, "state-dir").unwrap_or(STATE_DIRECTORY);
        let members = match members::list(session).await {
            Ok(members) => members,
            Err(exit) => {
                // An expiry may be the cause.
                let own = expiry::check_own(session).await;
                if own.iter().any(|found| found.level == Level::Problem) {
                    print(session.output, &own)?;
                }
                return Err(exit);
            }
        };
        let (survey, own) = tokio::join!(
            Survey::take_of(session, members),
            expiry::check_own(session)
        );
        let findings = examine(session, &survey, own, Path::new(hooks), HaltDetails::Shown).await;
        print(session.output, &findings)?;
        Exit::unless_healthy(
            findings
                .iter()
                .all(|finding| finding.level != Level::Problem),
        )
    });
    outcome.map_err(|exit| explain_other_etcd(global, exit))
}

/// Replaces the error about a missing endpoint if the server is an etcd without the v2 API.
fn explain_other_etcd(global: &GlobalOptions, exit: Exit) -> Exit {
    if !exit.message.contains("404") {
        return exit;
    }

    let runtime = session::runtime().ok();
    match runtime.and_then(|runtime| runtime.block_on(other_etcd::find(global))) {
        Some(server) => exit.with_reason(&format!(
            "doctor needs oxetcd, but {} is etcd; check that server with etcdctl endpoint health, and the hooks of this \
             host with etcdctl hook status",
            server.member
        )),
        None => exit,
    }
}

/// Checks the cluster, and this host with the findings about its certificates and the state directory of its hooks.
pub(super) async fn examine(
    session: &Session,
    survey: &Survey,
    own: Vec<Finding>,
    hooks: &Path,
    details: HaltDetails,
) -> Vec<Finding> {
    let is_incomplete = survey.members.iter().any(|one| one.answer.is_err());
    let has_quorum = is_incomplete && confirm_quorum(session).await;
    let rollouts = if has_quorum || !is_incomplete {
        RolloutSurvey::take(session).await
    } else {
        RolloutSurvey::default()
    };
    let (exposed, managed, halts, hosts) = tokio::join!(
        exposure::diagnose(session, survey),
        cas::diagnose(session, survey),
        rollouts.diagnose(session, details),
        fleet::diagnose(session, survey, &rollouts)
    );
    let local = host::diagnose(hooks, &rollouts, &hosts).await;

    // The diagnosis must know of every expiry, because it otherwise says that there is none.
    let (clients, managed): (Vec<_>, Vec<_>) = managed
        .into_iter()
        .partition(|finding| finding.check == expiry::CHECK);
    let own = own.into_iter().chain(clients).collect();

    let conflicts = survey.conflicts.iter();
    conflicts
        .map(|text| finding(Level::Problem, "cluster id", text, SPLIT_ADVICE))
        .chain(diagnose(&survey.members, own, has_quorum))
        .chain(exposed)
        .chain(managed)
        .chain(halts)
        .chain(hosts)
        .chain(local)
        .collect()
}

fn print(format: Output, findings: &[Finding]) -> Result<(), Exit> {
    format.print_report(&format_findings(findings), &findings)
}

/// Formats a table, with the advice below each finding.
pub(crate) fn format_findings(findings: &[Finding]) -> String {
    let mut rows = Vec::new();
    for finding in findings {
        let level = name_level(finding.level).to_owned();
        rows.push([level, finding.check.to_owned(), finding.text.clone()]);
        for line in finding.advice.lines() {
            let advice = format!("  {line}");
            rows.push([String::new(), String::new(), advice]);
        }
    }
    table::aligned(["RESULT", "CHECK", "FINDING"], &rows)
}
