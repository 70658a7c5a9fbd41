//! The coordinator's interface to the history of key changes.

use std::collections::BTreeMap;

use super::placement::Reassignment;
use crate::api::Api;
use crate::fleet::rollout::state::FleetState;
use crate::fleet::rollout::{KeyScope, is_same_service};

/// Read access to the keys and their past changes, for the leader's rollout decisions.
pub(crate) trait ChangeHistory {
    /// Lists the changes whose ID is greater than `after`, newest first.
    fn list_changes(&self, after: u64) -> Box<dyn Iterator<Item = KeyChange> + '_>;

    fn find_change(&self, id: u64) -> Option<KeyChange>;

    /// Returns whether an untracked key in `scope` was written or removed since index `after`. A
    /// key is untracked if the history does not record its changes. Ignores keys with a TTL or a
    /// lease.
    fn has_untracked_change(&self, scope: &KeyScope, after: u64) -> bool;

    /// Lists the keys in `scope` whose values differ between the indexes `after` and `until`,
    /// although no recorded change accounts for that. Includes keys with a TTL or a lease.
    fn list_unrecorded_keys(&self, scope: &KeyScope, after: u64, until: u64) -> Vec<String>;

    /// Lists the services of sites that hosts have gained or lost by change `id`.
    fn list_reassignments(&self, id: u64) -> Vec<Reassignment>;

    /// Checks that the author of change `id` could undo it now, and returns the reason if not.
    fn check_undo(&self, id: u64) -> Result<(), UndoObjection>;
}

/// The reason why a change cannot be undone, worded to complete a sentence that ends in "because".
#[derive(Clone, Copy, Debug)]
pub(crate) struct UndoObjection(pub(crate) &'static str);

/// A history entry that modified keys, such as an apply, an undo or an ordinary write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyChange {
    pub(crate) id: u64,
    pub(crate) api: Api,
    /// The keyspace's index just before the change.
    pub(crate) since: u64,
    /// The time of the change, in seconds since 1970.
    pub(crate) time: u64,
    /// Whether the change predates cluster version 6. If so, its outcome is not tracked, and `since` is an estimate.
    pub(crate) is_legacy: bool,
    /// Whether the change is an ordinary write, as opposed to an apply or an undo.
    pub(crate) is_write: bool,
    pub(crate) undo_on_failure: bool,
    /// The host that tries the change before the other healthy hosts.
    pub(crate) first: Option<String>,
    /// The ID of the earlier change that this change undoes.
    pub(crate) undoes: Option<u64>,
    pub(crate) keys: BTreeMap<String, ValueChange>,
}

/// The digests of a key's value before and after a change. `None` means that the key did not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ValueChange {
    pub(crate) before: Option<u64>,
    pub(crate) after: Option<u64>,
}

impl KeyChange {
    /// Returns whether `scope`, the keys that a hook watches, includes any of the changed keys.
    pub(crate) fn is_watched_by(&self, scope: &KeyScope) -> bool {
        scope.keys.iter().any(|watched| {
            let start = watched.trim_end_matches('/');
            self.keys
                .range(start.to_owned()..)
                .take_while(|(key, _)| key.starts_with(start))
                .any(|(key, _)| scope.watches(self.api, key))
        })
    }
}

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
        || state.hosts.iter().any(|(host, record)| {
            let mut instances = record.instances.iter();
            instances
                .any(|(known, instance)| !instance.is_unproven && is_same_service(known, host, key))
        })
}
