//! The membership state of cluster version 4: the cluster's origin, join permits, and learners that await promotion.

use imbl::{OrdMap, OrdSet};

use crate::cluster::{MemberId, Permit};

/// The way in which a cluster was formed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Origin {
    /// Formed from oxetcd's own options.
    #[default]
    Native,
    /// Forming from etcd 3's options or data: a majority of the initial voters has yet to join.
    Etcd3Forming,
    /// Formed from etcd 3's options or data.
    Etcd3,
    /// Formed from etcd 3's options or data by a majority of the initial voters, while the rest had yet to join. In this
    /// state, every join permit for a voter belongs to one of those missing voters.
    Etcd3Incomplete,
}

impl Origin {
    /// All variants, indexed by their discriminants.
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
    /// The learners that have caught up and are waiting for an operator to promote them.
    pub(crate) held: OrdSet<MemberId>,
}

impl Permits {
    /// Removes the join permit of `id`, and its status as a learner that awaits promotion. Returns whether it had either.
    pub(crate) fn remove(&mut self, id: MemberId) -> bool {
        self.by_id.remove(&id).is_some() | self.held.remove(&id).is_some()
    }

    /// Moves the join permit and the learner status of `old` to its replacement `id`.
    pub(crate) fn transfer(&mut self, old: MemberId, id: MemberId) {
        if let Some(permit) = self.by_id.remove(&old) {
            self.by_id.insert(id, Permit { id, ..permit });
        }
        if self.held.remove(&old).is_some() {
            self.held.insert(id);
        }
    }
}
