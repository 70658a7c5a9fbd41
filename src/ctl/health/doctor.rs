//! `etcdctl doctor`: the state of the cluster, checked, with what to do.

use clap::{ArgMatches, Command};
use serde::Serialize;

use super::diagnosis::{Finding, Level, diagnose};
use super::metrics::ask_all;
use crate::ctl::terminal::{output, table};
use crate::ctl::{Exit, Global, Output, session};

/// The exit code if a problem was found, as that of `cluster-health`.
const PROBLEM: u8 = 5;

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("doctor")
        .about("Check the members, their hosts and their settings, and print what to do.")
        .after_help(
            "Example: etcdctl doctor\n\
             \n\
             The exit code is 5 if there is a problem; warnings do not change it.",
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
pub(crate) fn run(global: &Global, _: &ArgMatches) -> Result<(), Exit> {
    session::run(global, async |session| {
        let findings = diagnose(&ask_all(session).await?);
        let text = match session.output {
            Output::Json => {
                let all: Vec<_> = findings.iter().map(to_json).collect();
                // Strings always have a JSON form.
                format!("{}\n", serde_json::to_string(&all).unwrap_or_default())
            }
            Output::Simple | Output::Extended => format_findings(&findings),
        };
        output::print(&text)?;
        match findings
            .iter()
            .any(|finding| finding.level == Level::Problem)
        {
            true => Err(Exit::plain(PROBLEM, "")),
            false => Ok(()),
        }
    })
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
