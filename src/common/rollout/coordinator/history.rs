//! Pairs changes of keys with their undos, and finds changes that the history has not recorded.

use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::state::FleetState;
use oxetcd_fleet::rollout::{KeyScope, is_same_service};

/// Returns whether a key in `scope` has changed between the indexes `after` and `until` without a
/// record in the history. Ignores announcements, because every rollout withdraws and renews those.
pub(super) fn has_unrecorded_change(
    state: &FleetState,
    history: &dyn ChangeHistory,
    scope: &KeyScope,
    after: u64,
    until: u64,
) -> bool {
    let keys = history.list_unrecorded_keys(scope, after, until);
    keys.iter()
        .any(|key| !is_announcement(state, key.trim_start_matches('/')))
}

/// Returns whether `key` is below `services/`, or belongs to a service that a trusted host announces.
fn is_announcement(state: &FleetState, key: &str) -> bool {
    key.starts_with("services/")
        || state.list_instances().any(|(host, known, instance)| {
            !instance.is_unproven && is_same_service(known, host, key)
        })
}

/// Returns whether a permanent key in `scope` may have changed between the indexes `after` and `until`
/// in a way that the history does not show. No recorded change can then be blamed for a failure.
///
/// An expiring key never counts. It states a fact, which no undo could take back.
pub(super) fn may_have_unknown_change(
    history: &dyn ChangeHistory,
    scope: &KeyScope,
    after: u64,
    until: u64,
) -> bool {
    history.has_untracked_change(scope, after)
        || history.has_unrecorded_permanent_change(scope, after, until)
        || history.may_have_dropped_removal(scope, after)
}

/// Splits `changes`, which begin with the newest, into those that still stand and pairs of a change
/// and its undo. Both lists begin with the oldest. The undo of a paired undo stands as a new change.
pub(super) fn split_undone(
    changes: Vec<KeyChange>,
) -> (Vec<KeyChange>, Vec<(KeyChange, KeyChange)>) {
    let mut standing = Vec::new();
    let mut undone = Vec::new();

    for change in changes.into_iter().rev() {
        let is_undone = |earlier: &KeyChange| Some(earlier.id) == change.undoes;
        match standing.iter().position(is_undone) {
            Some(position) => undone.push((standing.remove(position), change)),
            None => standing.push(change),
        }
    }
    (standing, undone)
}
