//! The membership state of cluster version 4: the origin of the cluster, join permits, and held learners.

use imbl::{OrdMap, OrdSet};

use crate::cluster::{MemberId, Permit};

/// The way in which a cluster was formed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Origin {
    /// From our own options.
    #[default]
    Native,
    /// From etcd 3's options or data; no majority of its initial voters has joined yet.
    Etcd3Forming,
    /// From etcd 3's options or data.
    Etcd3,
    /// The same, and all permits of voters are those of initial voters, of which a majority has joined.
    Etcd3Incomplete,
}

impl Origin {
    /// All origins, in the order of their numbers.
    pub(crate) const ALL: [Self; 4] = [
        Self::Native,
        Self::Etcd3Forming,
        Self::Etcd3,
        Self::Etcd3Incomplete,
    ];
}

/// The state that `member add` and `member promote` change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Permits {
    pub(crate) origin: Origin,
    /// The permits of hosts that have not joined, or have not caught up.
    pub(crate) by_id: OrdMap<MemberId, Permit>,
    /// The learners that have caught up, and that only an operator promotes.
    pub(crate) held: OrdSet<MemberId>,
}

impl Permits {
    /// Ends the permit or the hold of `id`. Returns whether it had one.
    pub(crate) fn remove(&mut self, id: MemberId) -> bool {
        self.by_id.remove(&id).is_some() | self.held.remove(&id).is_some()
    }

    /// Passes the permit or the hold of `old` to the member that replaces it.
    pub(crate) fn transfer(&mut self, old: MemberId, id: MemberId) {
        if let Some(permit) = self.by_id.remove(&old) {
            self.by_id.insert(id, Permit { id, ..permit });
        }
        if self.held.remove(&old).is_some() {
            self.held.insert(id);
        }
    }
}
