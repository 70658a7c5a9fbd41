//! A history of the keys for tests. Each change writes one key, and a number stands for each value.

use std::collections::BTreeMap;

use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::KeyScope;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange, UndoObjection, ValueChange};
use oxetcd_fleet::rollout::placement::Reassignment;

#[derive(Clone, Debug, Default)]
pub(crate) struct KeyLog {
    changes: Vec<KeyChange>,
    values: BTreeMap<String, u64>,
    /// The index of the last write of each key that the history does not track.
    pub(crate) untracked: BTreeMap<(Api, String), u64>,
    /// The index of the last change of each key with a TTL or a lease.
    pub(crate) temporary: BTreeMap<String, u64>,
    /// The reassignments of each change, by its ID.
    pub(crate) reassignments: BTreeMap<u64, Vec<Reassignment>>,
}

impl KeyLog {
    /// Appends a change that sets a key, and returns its ID. Every key begins with the value 0.
    pub(crate) fn append(&mut self, mut change: KeyChange, key: &str, value: u64) -> u64 {
        let id = self.changes.len() as u64 + 1;
        let before = self.values.insert(key.to_owned(), value).unwrap_or(0);
        let values = ValueChange {
            before: Some(before),
            after: Some(value),
        };

        change.id = id;
        change.keys.insert(key.to_owned(), values);
        self.changes.push(change);
        id
    }
}

impl ChangeHistory for KeyLog {
    fn list_changes(&self, after: u64) -> Box<dyn Iterator<Item = KeyChange> + '_> {
        Box::new(
            self.changes
                .iter()
                .rev()
                .take_while(move |change| change.id > after)
                .cloned(),
        )
    }

    fn find_change(&self, id: u64) -> Option<KeyChange> {
        let position = usize::try_from(id).ok()?.checked_sub(1)?;
        self.changes.get(position).cloned()
    }

    fn has_untracked_change(&self, scope: &KeyScope, after: u64) -> bool {
        self.untracked
            .iter()
            .any(|((api, key), index)| *index > after && scope.watches(*api, key))
    }

    fn list_unrecorded_keys(&self, scope: &KeyScope, after: u64, until: u64) -> Vec<String> {
        let mut changed = self.temporary.clone();
        changed.retain(|key, index| {
            after < *index && *index <= until && scope.watches(scope.api, key)
        });
        changed.into_keys().collect()
    }

    fn has_unrecorded_permanent_change(&self, _: &KeyScope, _: u64, _: u64) -> bool {
        false
    }

    fn may_have_dropped_removal(&self, _: &KeyScope, _: u64) -> bool {
        false
    }

    fn list_reassignments(&self, id: u64) -> Vec<Reassignment> {
        self.reassignments.get(&id).cloned().unwrap_or_default()
    }

    fn check_undo(&self, id: u64) -> Result<(), UndoObjection> {
        let change = self.find_change(id).expect("a recorded change");
        if change
            .keys
            .iter()
            .all(|(key, values)| self.values.get(key) == values.after.as_ref())
        {
            Ok(())
        } else {
            Err(UndoObjection("its keys have changed since"))
        }
    }
}
