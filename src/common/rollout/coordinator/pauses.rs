//! Lets an operator pause a rollout. During a pause, running turns may finish, but a host gets a
//! new turn only to revert a change, or if an operator overrides its wait.

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::state::{FleetState, Pause, PausedUndo};
use oxetcd_fleet::rollout::{Group, Refusal};

use super::history::may_have_unknown_change;

/// Pauses or unpauses a rollout. A halted rollout stays halted.
///
/// If root pauses a rollout that a role has paused, the pause becomes root's.
pub(super) fn set_pause(
    state: &mut FleetState,
    group: &Group,
    is_paused: bool,
    is_root: bool,
    time: u64,
) -> Result<(), Refusal> {
    let rollout = state.rollouts.get_mut(group).ok_or(Refusal::Unknown)?;

    if is_paused {
        let pause = rollout.pause.get_or_insert(Pause {
            time,
            undo: None,
            is_of_root: false,
        });
        pause.is_of_root |= is_root;
        return Ok(());
    }

    if !is_root && rollout.pause.is_some_and(|pause| pause.is_of_root) {
        return Err(Refusal::PausedByRoot);
    }
    rollout.pause = None;
    Ok(())
}

/// Decides whether hosts may apply `change` although their rollout is paused. Only an undo is
/// allowed through. The decision is stored in `Pause::undo`.
pub(super) fn note_change(state: &mut FleetState, history: &dyn ChangeHistory, change: &KeyChange) {
    let before = state.clone();

    for (group, rollout) in before
        .rollouts
        .iter()
        .filter(|(_, rollout)| rollout.pause.is_some())
    {
        let is_watched = |change: &KeyChange| {
            rollout
                .participants
                .values()
                .any(|participant| change.is_watched_by(&participant.hook.scope(group)))
        };
        if !is_watched(change) {
            continue;
        }

        let undo = change
            .undoes
            .and_then(|id| history.find_change(id))
            // Do not let the undo of an undo bypass the pause, because it reapplies the original
            // change.
            .filter(|undone| undone.undoes.is_none())
            .map(|undone| {
                // Suppose that the history is: change A, change B, undo of A. Applying the undo
                // also applies B, which the pause must hold back. So allow the undo only on hosts
                // that already have B.
                let between: Vec<_> = history
                    .list_changes(undone.id)
                    .filter(|other| other.id < change.id && is_watched(other))
                    .collect();
                let is_in_effect = |other: &&KeyChange| {
                    other.undoes.is_none()
                        && between.iter().all(|later| later.undoes != Some(other.id))
                };

                PausedUndo {
                    applied_after: between.iter().find(is_in_effect).unwrap_or(&undone).since,
                    since: change.since,
                }
            });
        if let Some(pause) = &mut state.rollouts[group].pause {
            // Assign even if `undo` is `None`, so that an earlier undo can no longer bypass the
            // pause. Otherwise `change` would bypass the pause along with it, because hosts always
            // apply the latest keys.
            pause.undo = undo;
        }
    }
}

/// Blocks an undo in a paused rollout if the watched keys also have a write that the change history
/// does not list.
///
/// An undo can normally bypass the pause. But hosts always apply the latest keys, so they would
/// apply the unlisted write too.
pub(super) fn note_untracked_changes(state: &mut FleetState, history: &dyn ChangeHistory) {
    for (group, rollout) in &state.rollouts.clone() {
        let Some(
            pause @ Pause {
                undo: Some(undo), ..
            },
        ) = rollout.pause
        else {
            continue;
        };

        let scopes = BTreeSet::from_iter(
            rollout
                .participants
                .values()
                .map(|participant| participant.hook.scope(group)),
        );
        let has_unlisted_write = scopes
            .iter()
            .any(|scope| may_have_unknown_change(history, scope, undo.applied_after, u64::MAX));
        if has_unlisted_write {
            state.rollouts[group].pause = Some(Pause {
                undo: None,
                ..pause
            });
        }
    }
}
