//! The interface through which the coordinator reads the store's history of key changes.

use std::collections::BTreeMap;

use oxetcd_base::access::site_layout;
use oxetcd_base::api::Api;

use super::KeyScope;
use super::placement::Reassignment;

/// Read access to the keys and their past changes, for the leader's rollout decisions.
pub trait ChangeHistory {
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

    /// Does the same search as [`Self::list_unrecorded_keys`], but compares only permanent values.
    fn has_unrecorded_permanent_change(&self, scope: &KeyScope, after: u64, until: u64) -> bool;

    /// Returns whether a change that the history has dropped may have removed a key in `scope` since
    /// index `after`. This can be true without such a removal, so it is no proof of a write.
    fn may_have_dropped_removal(&self, scope: &KeyScope, after: u64) -> bool;

    /// Lists the services of sites that hosts have gained or lost by change `id`.
    fn list_reassignments(&self, id: u64) -> Vec<Reassignment>;

    /// Checks that the author of change `id` could undo it now, and returns the reason if not.
    fn check_undo(&self, id: u64) -> Result<(), UndoObjection>;
}

/// The reason why a change cannot be undone, worded to complete a sentence that ends in "because".
#[derive(Clone, Copy, Debug)]
pub struct UndoObjection(pub &'static str);

/// A history entry that modified keys, such as an apply, an undo or an ordinary write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyChange {
    pub id: u64,
    pub api: Api,
    /// The keyspace's index just before the change.
    pub since: u64,
    /// The time of the change, in seconds since 1970.
    pub time: u64,
    /// Whether the change predates cluster version 6. If so, its outcome is not tracked, and `since` is an estimate.
    pub is_legacy: bool,
    /// Whether the change is an ordinary write, as opposed to an apply or an undo.
    pub is_write: bool,
    pub undo_on_failure: bool,
    /// Whether the change may retire a service's primary or its last healthy instances.
    pub is_forced: bool,
    /// The host that tries the change before the other healthy hosts.
    pub first: Option<String>,
    /// The ID of the earlier change that this change undoes.
    pub undoes: Option<u64>,
    pub keys: BTreeMap<String, ValueChange>,
    /// A digest of the names of the keys, which the repeated changes of a busy key share.
    pub keys_digest: Option<u64>,
}

/// The digests of a key's value before and after a change. `None` means that the key did not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueChange {
    pub before: Option<u64>,
    pub after: Option<u64>,
}

impl KeyChange {
    /// Returns whether `scope`, the keys that a hook watches, includes any of the changed keys.
    pub fn is_watched_by(&self, scope: &KeyScope) -> bool {
        scope.keys.iter().any(|watched| {
            let start = watched.trim_end_matches('/');
            self.keys
                .range(start.to_owned()..)
                .take_while(|(key, _)| key.starts_with(start))
                .any(|(key, _)| scope.watches(self.api, key))
        })
    }

    /// Returns whether any of the changed keys belongs to `service` of `site`.
    pub fn concerns_service(&self, site: &str, service: &str) -> bool {
        let mut keys = self.keys.keys();
        keys.any(|key| site_layout::parse_key(key) == Some((site, Some(service))))
    }
}
