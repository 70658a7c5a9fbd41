//! `etcdctl doctor`: the state of the cluster, checked, with what to do.

use std::cmp::Reverse;
use std::path::Path;

use clap::{ArgMatches, Command};

use oxetcd_base::util::plural::counted;
use oxetcd_lifecycle::diagnosis::answer::SPLIT_ADVICE;
use oxetcd_lifecycle::diagnosis::expiry::CHECK as EXPIRY_CHECK;
use oxetcd_lifecycle::diagnosis::finding::{Finding, Level, finding};
use oxetcd_lifecycle::diagnosis::members::{diagnose, lacks_quorum};

use super::rollouts::{HaltDetails, RolloutSurvey};
use super::survey::{Survey, confirm_quorum};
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
    let answers = survey.to_answers();
    let is_quorum_lost = lacks_quorum(&diagnose(&answers, Vec::new(), has_quorum));
    let (exposed, mut managed, halts, mut hosts) = tokio::join!(
        exposure::diagnose(session, survey),
        cas::diagnose(session, &answers),
        rollouts.diagnose(session, details),
        fleet::diagnose(session, &answers, &rollouts, details, is_quorum_lost)
    );
    let local = host::diagnose(hooks, &rollouts, &hosts, details).await;

    // That all members have every CA is known only if all have answered.
    if is_incomplete {
        managed.retain(|finding| finding.level != Level::Ok);
    }

    // The diagnosis must know of every expiry, because it otherwise says that there is none.
    let (clients, managed): (Vec<_>, Vec<_>) = managed
        .into_iter()
        .partition(|finding| finding.check == EXPIRY_CHECK);
    let own = own.into_iter().chain(clients).collect();
    let of_members = diagnose(&answers, own, has_quorum);

    // Without a quorum, the rollouts cannot be read, and the reports to other members are missing.
    if is_quorum_lost {
        hosts.retain(|finding| finding.level != Level::Ok);
    }

    let conflicts = survey.conflicts.iter();
    conflicts
        .map(|text| finding(Level::Problem, "cluster id", text, SPLIT_ADVICE))
        .chain(of_members)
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

/// Formats the verdict, and a table that begins with the worst findings and has the advice below each.
pub(crate) fn format_findings(findings: &[Finding]) -> String {
    let mut sorted = Vec::from_iter(findings);
    sorted.sort_by_key(|finding| Reverse(finding.level));

    let mut rows = Vec::new();
    for finding in sorted {
        let level = name_level(finding.level).to_owned();
        rows.push([level, finding.check.to_owned(), finding.text.clone()]);
        for line in finding.advice.lines() {
            let advice = format!("  {line}");
            rows.push([String::new(), String::new(), advice]);
        }
    }
    let table = table::aligned(["RESULT", "CHECK", "FINDING"], &rows);
    format!("{}\n{table}", format_verdict(findings))
}

fn format_verdict(findings: &[Finding]) -> String {
    let mut counts = Vec::new();
    for (level, singular, plural) in [
        (Level::Problem, "problem", "problems"),
        (Level::Warning, "warning", "warnings"),
    ] {
        let count = findings.iter().filter(|found| found.level == level).count();
        if count > 0 {
            counts.push(counted(count, singular, plural));
        }
    }
    if counts.is_empty() {
        return "All checks have passed.".to_owned();
    }

    let found = format!("Found {}.", counts.join(" and "));
    if lacks_quorum(findings) {
        return format!(
            "The cluster has no quorum, so writes fail and most checks cannot be made. {found}"
        );
    }
    found
}

/// Returns the name of a severity in the output.
fn name_level(level: Level) -> &'static str {
    match level {
        Level::Ok => "ok",
        Level::Warning => "warning",
        Level::Problem => "problem",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_and_the_worst_findings_come_first() {
        let passed = finding(Level::Ok, "clocks", "they agree", "");
        let halt = finding(Level::Problem, "rollouts", "halted", "undo it");
        let drain = finding(Level::Warning, "hosts", "drained", "");
        assert_eq!(
            format_findings(&[passed, drain, halt]),
            "Found 1 problem and 1 warning.\n\
             RESULT   CHECK     FINDING\n\
             problem  rollouts  halted\n                     undo it\n\
             warning  hosts     drained\n\
             ok       clocks    they agree\n"
        );
    }

    #[test]
    fn the_verdict_names_a_lost_quorum() {
        let kept = finding(Level::Ok, "quorum", "3 of 3 members are up", "");
        assert_eq!(format_verdict(&[kept]), "All checks have passed.");

        let lost = finding(Level::Problem, "quorum", "1 of 3 members is up", "");
        assert!(format_verdict(&[lost]).starts_with("The cluster has no quorum"));
    }
}
