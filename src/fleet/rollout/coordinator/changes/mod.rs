//! The outcome of each change of keys, and its automatic undo.
//!
//! The `intake` reads new changes from the history, and notes which hooks watch their keys. Each decision then rates
//! those `hooks`, and the `verdict` follows from them and from the `suspects` of their failures. `trials` remembers what
//! the hooks did earlier, and the `baseline` of a rollout tells which changes it has already passed. `sources` adds
//! the hooks that a change itself brings.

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

/// Decides the outcomes that are due. Returns the ID of a change that must be undone together with these records.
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

        // Leave further outcomes to the next decision, because an undo changes their suspects.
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

    // Stop waiting for hooks that could not try the decided changes, before the next change waits for them again.
    if evidence.has_fresh_reports && state.changes != before.changes {
        baseline::advance(state, observed.hook_reports);
    }

    note_rollbacks(state, &before);
    undo
}

/// Records the end of the rollbacks that were still running when their change failed.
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
