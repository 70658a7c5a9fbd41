//! Implements `apply --wait` for clusters below version 6. These clusters cannot undo a failed
//! change automatically, so the client implements `--undo-on-failure` itself.

use oxetcd_fleet::history::{PlannedChange, UndoRequest};

use super::verb::Verb;
use super::wait::{ChangeWait, NO_CHANGE, add_note};
use crate::Exit;
use crate::rollout::{AwaitedRollouts, WaitDeadline, WaitOutcome};

/// Waits for the rollouts. With `--undo-on-failure`, undoes the change if a rollout that watches
/// one of the changed keys is halted.
pub(super) async fn run(
    wait: &mut ChangeWait<'_>,
    rollouts: &AwaitedRollouts,
    plan: &PlannedChange,
) -> Result<(), Exit> {
    let waited = wait
        .wait_for_keys(rollouts, WaitDeadline::new(wait.limit))
        .await?;
    let Err(exit) = waited.to_result() else {
        return wait.confirm_values().await;
    };
    let Some(id) = wait.change.id else {
        return Err(add_note(exit, NO_CHANGE));
    };

    let wants_undo = wait.verb
        == Verb::Apply {
            undo_on_failure: true,
        };

    // Undo only if the halted rollout watches a key that this change modified. Any other rollout
    // could have halted earlier, for an unrelated reason.
    let changed = Vec::from_iter(plan.keys.iter().map(|diff| diff.key.to_text().into_owned()));
    if wants_undo && waited.is_halted_at(&changed) {
        return Err(match undo_halted(wait, rollouts, id).await {
            Ok(()) => Exit::incomplete(format!(
                "change {id} has failed\n{}\nchange {id} was undone, which has ended the halt",
                waited.causes.join("\n")
            )),
            Err(note) => add_note(exit, &note),
        });
    }

    let reason = match waited.outcome {
        _ if !wants_undo => "",
        WaitOutcome::Halted { is_proven: false } => {
            ", since the failed host has not proven its name"
        }
        WaitOutcome::Halted { is_proven: true } => ", since the halt is about other keys",
        WaitOutcome::FaultyHosts => ", since it is not blamed",
        WaitOutcome::Applied
        | WaitOutcome::FailedHooks
        | WaitOutcome::Superseded
        | WaitOutcome::TimedOut => ", since no rollout is halted",
    };
    let note =
        format!("change {id} was not undone{reason}; to take it back, run etcdctl undo {id}");
    Err(add_note(exit, &note))
}

/// Undoes change `id`, and waits for the hosts to apply the undo. On failure, returns a message for the user.
async fn undo_halted(
    wait: &mut ChangeWait<'_>,
    rollouts: &AwaitedRollouts,
    id: u64,
) -> Result<(), String> {
    let request = UndoRequest {
        id,
        // Set `force`, because the cluster normally refuses an undo that removes all keys of a
        // prefix. Removing them is safe here: change `id` added those keys, and the hosts that
        // never applied the change are still running without them.
        force: true,
        message: "the rollout halted".to_owned(),
    };
    let change = wait
        .session
        .client
        .undo_change(&request)
        .await
        .map_err(Exit::from);
    let change =
        change.map_err(|exit| format!("the undo of change {id} failed: {}", exit.reason()))?;

    let settle = async {
        wait.report.add_change("undo", &change, Some(id))?;
        let waited = rollouts
            .wait(wait.session, WaitDeadline::new(wait.limit))
            .await?;
        wait.report
            .add("undoWait", &waited.format_hosts(), waited.to_json())?;
        waited.to_result()
    };
    let settled = settle.await;
    settled.map_err(|exit| format!("change {id} was undone, but after that: {}", exit.reason()))
}
