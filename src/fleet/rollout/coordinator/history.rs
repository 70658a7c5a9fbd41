//! The history of the keys, as far as the coordinator needs it.

use std::collections::BTreeMap;

use crate::api::Api;
use crate::fleet::rollout::KeyScope;

/// Read access to the history and the keys.
pub(crate) trait ChangeHistory {
    /// Lists the changes of keys with a higher ID than `after`, the newest first.
    fn list_changes(&self, after: u64) -> Box<dyn Iterator<Item = KeyChange> + '_>;

    fn find_change(&self, id: u64) -> Option<KeyChange>;

    /// Returns whether a key of the scope was written or removed after an index, and has neither a record in the
    /// history nor a TTL or a lease.
    fn has_untracked_change(&self, scope: &KeyScope, after: u64) -> bool;

    /// Fails with the reason if the author of a change could not undo it now.
    fn check_undo(&self, id: u64) -> Result<(), UndoObjection>;
}

/// The reason why a change is not undone, as a phrase that follows "because".
#[derive(Clone, Copy, Debug)]
pub(crate) struct UndoObjection(pub(crate) &'static str);

/// A change of keys in the history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyChange {
    pub(crate) id: u64,
    pub(crate) api: Api,
    /// The index of its keyspace before the change.
    pub(crate) since: u64,
    /// The time of the change, in seconds since 1970.
    pub(crate) time: u64,
    /// Whether it is from before cluster version 6. It then gets no outcome, and `since` is an estimate.
    pub(crate) is_legacy: bool,
    /// Whether it is an ordinary write, as opposed to an apply or an undo.
    pub(crate) is_write: bool,
    pub(crate) undo_on_failure: bool,
    /// The ID of the change that it undoes.
    pub(crate) undoes: Option<u64>,
    pub(crate) keys: BTreeMap<String, ValueChange>,
}

/// The digests of a key's values before and after a change. A missing key has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ValueChange {
    pub(crate) before: Option<u64>,
    pub(crate) after: Option<u64>,
}

impl KeyChange {
    /// Returns whether a hook with this scope sees the change.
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
