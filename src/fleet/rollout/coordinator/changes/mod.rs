//! The outcome of each change of keys, and its automatic undo.
//!
//! - `intake` reads new changes from the history, and records which hooks watch their keys.
//! - `sources` adds the hooks whose definitions a change modifies.
//! - `hooks` determines each hook's progress, and `trials` remembers its earlier attempts.
//! - `suspects` lists the possible causes of a failure since the rollout's last success, its `baseline`.
//! - `verdict` decides the outcome.

mod baseline;
mod hooks;
mod intake;
mod sources;
mod suspects;
mod trials;
mod verdict;

pub(crate) use self::hooks::FleetHooks;
pub(super) use self::intake::take_new_changes;
pub(crate) use self::suspects::list_halt_suspects;
use self::verdict::Judge;
use super::observations::Evidence;
use super::timers::Timers;
use crate::fleet::rollout::state::FleetState;
use crate::fleet::rollout::{AutomaticUndo, ChangeOutcome, Phase};

/// Records the outcome of each change that has finished.
///
/// Returns the ID of a failed change to undo, if any. The caller must commit the undo and `state`
/// in the same log entry.
pub(super) fn observe(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    timers: &mut Timers,
) -> Option<u64> {
    let observed = evidence.observed;
    if evidence.has_fresh_reports {
        baseline::advance(state, observed.hook_reports);
    }

    let before = state.clone();
    let fleet = FleetHooks::new(&before, observed.hook_reports);
    let mut undo = None;

    for (&id, old) in before.list_changes_in_progress() {
        let mut change = old.clone();
        fleet.cover_loaded_hooks(&mut change);
        trials::observe(&mut change, fleet);

        // Once an undo is scheduled, leave the remaining changes to the next decision, because the undo alters which
        // changes can be blamed for a failure.
        if undo.is_none() {
            let judge = Judge {
                id,
                change: &change,
                fleet,
                evidence,
            };
            if let Some(verdict) = judge.decide(timers) {
                change.outcome = verdict.outcome;
                change.exceptions = verdict.exceptions;
            }
            if matches!(
                change.outcome,
                ChangeOutcome::Failed {
                    undo: AutomaticUndo::Done,
                    ..
                }
            ) {
                undo = Some(id);
            }
        }

        if change != *old {
            state.changes.insert(id, change);
        }
    }

    // A change may have just finished, so update each rollout's baseline (the keys that last
    // succeeded on all hosts) again. Do so now, because another change may start before the next
    // decision. While a change is in progress, a hook that cannot run blocks the update.
    if evidence.has_fresh_reports && state.changes != before.changes {
        baseline::advance(state, observed.hook_reports);
    }

    note_rollbacks(state, &before);
    undo
}

/// Records how each host's rollback has ended, in the results of changes that finished while that
/// rollback was still running.
fn note_rollbacks(state: &mut FleetState, before: &FleetState) {
    for (id, change) in &before.changes {
        for (position, result) in change.exceptions.iter().enumerate() {
            if result.phase != Some(Phase::RollingBack) {
                continue;
            }

            let participant = before.participant(&result.host, &result.group);
            let phase = participant.map(|participant| participant.state.phase());
            if phase != result.phase {
                state.changes[id].exceptions[position].phase = phase;
            }
        }
    }
}
