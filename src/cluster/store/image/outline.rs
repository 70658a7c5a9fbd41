//! Computes summary figures for a store, such as its index and size. They can also be computed from
//! a snapshot, without loading its keys into memory.

use crate::mvcc::Revision;
use crate::{Path, Store, reserved};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outline {
    pub index: u64,
    pub revision: Revision,
    /// The names of the members, sorted.
    pub members: Vec<String>,
    /// The number of keys and directories that clients wrote, in both keyspaces. See
    /// [`Store::client_keys`].
    pub client_keys: usize,
    pub v3_keys: usize,
    pub leases: usize,
}

/// A running count of the v2 keys read from a snapshot, excluding internal keys. It also remembers
/// the last path, to check that the keys are sorted.
#[derive(Default)]
pub(super) struct NodeTally {
    pub(super) client_keys: usize,
    last: Option<Path>,
}

impl Store {
    pub fn outline(&self) -> Outline {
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
    /// Returns whether `path` sorts after the previously added path. Returns false if no path has
    /// been added yet.
    pub(super) fn is_next(&self, path: &Path) -> bool {
        self.last.as_ref().is_some_and(|last| last < path)
    }

    pub(super) fn add(&mut self, path: Path) {
        self.client_keys += usize::from(!reserved::is_internal(&path));
        self.last = Some(path);
    }
}
