//! `etcdctl doctor`: the state of the cluster, checked, with what to do.

use std::path::Path;

use clap::{ArgMatches, Command};
use serde::Serialize;

use super::diagnosis::{Finding, Level, diagnose, finding};
use super::host;
use super::survey::{SPLIT_ADVICE, Survey};
use crate::ctl::hook::STATE_DIRECTORY;
use crate::ctl::terminal::{output, table};
use crate::ctl::{Exit, GlobalOptions, Output, args, session};

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("doctor")
        .about("Diagnose the cluster and this host's hooks and backups, and suggest fixes.")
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

#[derive(Serialize)]
struct FindingJson<'a> {
    level: &'static str,
    check: &'static str,
    finding: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    advice: &'a str,
}

/// Check everything.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let hooks = args::text(matches, "state-dir").unwrap_or(STATE_DIRECTORY);
        let findings = examine(&Survey::take(session).await?, Path::new(hooks));
        let text = match session.output {
            Output::Json => {
                let all: Vec<_> = findings.iter().map(to_json).collect();
                // Strings always have a JSON form.
                format!("{}\n", serde_json::to_string(&all).unwrap_or_default())
            }
            Output::Simple | Output::Extended => format_findings(&findings),
        };
        output::print(&text)?;
        Exit::unless_healthy(
            findings
                .iter()
                .all(|finding| finding.level != Level::Problem),
        )
    })
}

/// Checks the cluster, and this host with the state directory of its hooks.
pub(super) fn examine(survey: &Survey, hooks: &Path) -> Vec<Finding> {
    let conflicts = survey.conflicts.iter();
    conflicts
        .map(|text| finding(Level::Problem, "cluster id", text, SPLIT_ADVICE))
        .chain(diagnose(&survey.members))
        .chain(host::diagnose(hooks))
        .collect()
}

fn to_json(finding: &Finding) -> FindingJson<'_> {
    FindingJson {
        level: finding.level.name(),
        check: finding.check,
        finding: &finding.text,
        advice: &finding.advice,
    }
}

/// A table; the advice is on the line below its finding.
pub(crate) fn format_findings(findings: &[Finding]) -> String {
    let mut rows = Vec::new();
    for finding in findings {
        let level = finding.level.name().to_owned();
        rows.push([level, finding.check.to_owned(), finding.text.clone()]);
        if !finding.advice.is_empty() {
            let advice = format!("  {}", finding.advice);
            rows.push([String::new(), String::new(), advice]);
        }
    }
    table::aligned(["RESULT", "CHECK", "FINDING"], &rows)
}
