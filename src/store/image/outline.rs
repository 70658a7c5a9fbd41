//! The figures of a store that can be computed from its image without keeping the data.

use crate::store::mvcc::Revision;
use crate::store::{Path, Store, reserved};

/// The position, the members and the counts of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Outline {
    pub(crate) index: u64,
    pub(crate) revision: Revision,
    /// The names of the members, sorted.
    pub(crate) members: Vec<String>,
    /// The result of [`Store::client_keys`].
    pub(crate) client_keys: usize,
    pub(crate) v3_keys: usize,
    pub(crate) leases: usize,
}

/// The nodes of an image so far.
#[derive(Default)]
pub(super) struct NodeTally {
    pub(super) client_keys: usize,
    last: Option<Path>,
}

impl Store {
    /// Returns its outline.
    pub(crate) fn outline(&self) -> Outline {
        let mut members: Vec<_> = self.members().map(|member| member.name.clone()).collect();
        members.sort();
        Outline {
            index: self.index,
            revision: self.keyspace().revision(),
            members,
            client_keys: self.client_keys(),
            v3_keys: self.keyspace().count(),
            leases: self.leases().count(),
        }
    }
}

impl NodeTally {
    /// Returns whether a node other than the root may follow.
    pub(super) fn is_next(&self, path: &Path) -> bool {
        self.last.as_ref().is_some_and(|last| last < path)
    }

    pub(super) fn add(&mut self, path: Path) {
        self.client_keys += usize::from(!reserved::is_internal(&path));
        self.last = Some(path);
    }
}
