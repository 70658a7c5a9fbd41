//! `etcdctl status`.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{ArgMatches, Command, ValueHint, value_parser};
use tokio::time::timeout;

use oxetcd_system::host::stderr;

use super::status_screen::SiteScreen;
use crate::cluster::health::survey::{self, Answered, Survey};
use crate::cluster::health::{failing_hooks, member_table};
use crate::frame::args;
use crate::frame::session::{self, Session};
use crate::frame::terminal::output;
use crate::wait::explain::summarize_halt;
use crate::{Exit, GlobalOptions, Output};

/// The time between two updates of `--watch`.
const INTERVAL: Duration = Duration::from_secs(2);

/// The longest wait for the halts and the hooks, which a cluster without a leader cannot list.
const HALTS_TIMEOUT: Duration = Duration::from_secs(2);

/// Clears a terminal.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// The command line.
pub(crate) fn command() -> Command {
    Command::new("status")
        .about("Print the health of a site's services, or the state of each member.")
        .after_help(
            "Examples:\n  etcdctl status .\n  etcdctl status shop\n  etcdctl status\n  etcdctl status --watch\n\
             \n\
             With SITE, it prints each service's healthy instances and applied commit, the cause of each fault, and the \
             commands that help. It exits with 5 if a service has a problem. With SERVICE, it does so for one service.\n\
             \n\
             Without either, it prints the members, and mentions halted rollouts and failing hooks on stderr. \
             LAG is the number of entries by which a member trails the most advanced one. STORE is the size of all keys and \
             values. FREE is the free space on the disk of its data directory. VERSION is its release of oxetcd. \
             CLUSTER-VERSION is the cluster version in effect, then the highest that the member supports.",
        )
        .arg(
            args::positional(
                "file",
                "SITE|SERVICE",
                "Site file, a directory with a site.yaml, or a service of the current site.",
            )
            .value_parser(value_parser!(PathBuf))
            .value_hint(ValueHint::AnyPath),
        )
        .arg(args::switch(
            "watch",
            "Refresh every 2 seconds, until interrupted.",
        ))
        .arg(crate::wait::steps::show_output_option())
}

/// Prints the services of a site, or the state of each member.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let is_repeated = matches.get_flag("watch");
    let clear = if is_repeated && io::stdout().is_terminal() {
        CLEAR
    } else {
        ""
    };
    let site = SiteScreen::open(matches)?;
    let global = match &site {
        Some(site) => site.connect(global)?,
        None => global.clone(),
    };

    let started = Instant::now();
    session::run(&global, async |session| {
        loop {
            let outcome = match &site {
                Some(site) => {
                    let (text, outcome) = site.read(session).await?;
                    output::print(&format!("{clear}{text}"))?;
                    outcome
                }
                None => {
                    let survey = Survey::take(session).await?;
                    let is_led = survey.members.iter().any(has_leader);
                    let text = member_table::describe(survey.members, session.output);
                    output::print(&format!("{clear}{text}"))?;

                    // A further request must not use up a time limit that the table has met.
                    if is_led
                        && global
                            .total_timeout
                            .is_none_or(|limit| started.elapsed() + HALTS_TIMEOUT < limit)
                    {
                        tokio::join!(mention_halts(session), mention_hooks(session));
                    }
                    survey::refuse_split(&survey.conflicts)
                }
            };

            if !is_repeated {
                return outcome;
            }
            if let Err(exit) = outcome
                && !exit.message.is_empty()
            {
                stderr::line(exit.message);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    })
}

fn has_leader(member: &Answered) -> bool {
    let report = member.answer.as_ref();
    report.is_ok_and(|report| report.metrics.number_or_0("etcd_server_has_leader") > 0.0)
}

/// Names the halts that the caller may read. Uses stderr, because scripts parse the table.
async fn mention_halts(session: &Session) {
    if matches!(session.output, Output::Json) {
        return;
    }
    let Ok(Ok(overview)) = timeout(HALTS_TIMEOUT, session.client.fetch_rollouts()).await else {
        return;
    };

    for rollout in &overview.rollouts {
        if let Some(halt) = &rollout.halt {
            let summary = summarize_halt(&rollout.group, halt);
            stderr::line(format!("halted: {summary}; see etcdctl rollout status"));
        }
    }
}

/// Names the failing hooks of all hosts on stderr, with their output.
async fn mention_hooks(session: &Session) {
    if matches!(session.output, Output::Json) {
        return;
    }

    let lines = timeout(HALTS_TIMEOUT, failing_hooks::describe(session)).await;
    lines.unwrap_or_default().iter().for_each(stderr::line);
}
