//! `etcdctl apply`.

use std::time::Duration;

use clap::{ArgMatches, Command, CommandFactory, FromArgMatches, Parser};

use super::file::KeysFileFlags;
use super::report::ChangeReport;
use super::{ChangeFlags, find_awaited, wait_for_hosts};
use crate::ctl::rollout::{AwaitedRollouts, WaitOutcome};
use crate::ctl::session::{self, Session};
use crate::ctl::{Exit, GlobalOptions};
use crate::fleet::history::{ApplyRequest, UndoRequest};

const FILE_HELP: &str = "\
Example: etcdctl apply site.yaml -m 'Move to 8081' --wait --undo-on-failure
  # site.yaml
  api: v2                          # or v3
  keys:
    /config/app:                   # this file owns everything below
      port: 8081
      app.conf: !file app.conf.j2  # relative to this file

Other keys below a prefix are removed, unless they are hidden or have a TTL or a lease. A scalar is stored as it is typed, \
and a list as JSON. With --wait, it exits with 5 if a rollout is halted, a host stays faulty or the time is over, also after an undo.";

#[derive(Parser)]
#[command(name = "apply", about = "Make prefixes equal to a keys file, in one change.", after_help = FILE_HELP)]
struct ApplyFlags {
    #[command(flatten)]
    input: KeysFileFlags,
    #[command(flatten)]
    change: ChangeFlags,
    #[arg(long, help = "Undo the change if it halts a rollout. Implies --wait.")]
    undo_on_failure: bool,
}

/// Returns the command line.
pub(crate) fn command() -> Command {
    ApplyFlags::command()
}

/// Applies a file.
pub(crate) fn run(global: &GlobalOptions, matches: &ArgMatches) -> Result<(), Exit> {
    let mut flags =
        ApplyFlags::from_arg_matches(matches).map_err(|error| Exit::usage(error.to_string()))?;
    flags.change.wait |= flags.undo_on_failure;
    let keys = flags.input.load(global)?;
    let api = keys.wanted.api;
    let (mut global, limit) = flags.change.split_timeout(global);
    global.hides_values = flags.input.no_values;

    let mut report = ChangeReport::new(global.output);
    let outcome = session::run_v3(&global, async |session| {
        let plan = keys.plan(session, &mut report).await?;
        let rollouts = if flags.change.wait {
            Some(find_awaited(session, api, &keys.wanted.prefixes).await?)
        } else {
            None
        };
        let request = ApplyRequest {
            wanted: keys.wanted.clone(),
            expect: Some(plan.state),
            message: flags.change.message.clone().unwrap_or_default(),
        };
        let change = session.client.apply_keys(&request).await;
        let change = change.map_err(|error| keys.explain(error))?;
        report.add_change("change", &change, None)?;
        let Some(rollouts) = rollouts else {
            return Ok(());
        };
        let waited = wait_for_hosts(
            session,
            &rollouts,
            limit,
            &mut report,
            "the keys are applied",
        )
        .await?;
        let Err(mut exit) = waited.to_result() else {
            return Ok(());
        };
        let changed: Vec<String> = plan
            .keys
            .iter()
            .map(|diff| diff.key.to_text().into_owned())
            .collect();
        let note = match change.id {
            None => "this run changed no key; etcdctl history lists the earlier changes".to_owned(),
            // The file may also have keys of a rollout that was halted before.
            Some(id) if flags.undo_on_failure && waited.is_halted_at(&changed) => {
                match undo_halted(session, id, &rollouts, limit, &mut report).await {
                    Ok(()) => {
                        exit.message = Exit::incomplete(waited.causes.join("\n")).message;
                        format!("change {id} was undone, which has ended the halt")
                    }
                    Err(note) => note,
                }
            }
            Some(id) => {
                let reason = match waited.outcome {
                    _ if !flags.undo_on_failure => "",
                    WaitOutcome::Halted { is_proven: false } => {
                        ", since the failed host has not proven its name"
                    }
                    WaitOutcome::Halted { is_proven: true } => {
                        ", since the halt is about other keys"
                    }
                    WaitOutcome::FaultyHosts => ", since it is not blamed",
                    WaitOutcome::Applied | WaitOutcome::Superseded | WaitOutcome::TimedOut => {
                        ", since no rollout is halted"
                    }
                };
                format!(
                    "change {id} was not undone{reason}; to take it back, run etcdctl undo {id}"
                )
            }
        };
        exit.message += &format!("\n{note}");
        Err(exit)
    });
    report.finish(outcome)
}

/// Undoes a change, and waits for the hosts. The error is a sentence.
async fn undo_halted(
    session: &Session,
    id: u64,
    rollouts: &AwaitedRollouts,
    limit: Option<Duration>,
    report: &mut ChangeReport,
) -> Result<(), String> {
    let request = UndoRequest {
        id,
        // If this empties a prefix, the other hosts still run with it empty.
        force: true,
        message: "the rollout halted".to_owned(),
    };
    let change = session
        .client
        .undo_change(&request)
        .await
        .map_err(Exit::from);
    let change =
        change.map_err(|exit| format!("the undo of change {id} failed: {}", exit.reason()))?;
    let settle = async {
        report.add_change("undo", &change, Some(id))?;
        let waited = rollouts.wait(session, limit).await?;
        report.add("undoWait", &waited.format_hosts(), waited.to_json())?;
        waited.to_result()
    };
    let settled = settle.await;
    settled.map_err(|exit| format!("change {id} was undone, but after that: {}", exit.reason()))
}
