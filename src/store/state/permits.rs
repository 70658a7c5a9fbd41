//! The membership state that was added in cluster version 4: how the cluster was formed, which
//! hosts are permitted to join, and which learners await promotion.

use imbl::{OrdMap, OrdSet};

use crate::cluster::{MemberId, Permit};

/// The way in which a cluster was formed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Origin {
    /// The cluster was formed with oxetcd's own options, not those of etcd 3.
    #[default]
    Native,
    /// Forming from etcd 3's options or data: a majority of the initial voters has yet to join.
    Etcd3Forming,
    /// Formed from etcd 3's options or data.
    Etcd3,
    /// Formed from etcd 3's options or data, by only a majority of the initial voters. In this
    /// state, every permit to join as a voter belongs to an initial voter that was missing.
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

/// The pending joins and promotions, which `etcdctl member add` and `member promote` manage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Permits {
    pub(crate) origin: Origin,
    /// The join permits of hosts that have yet to join the cluster or to catch up with its log, by
    /// member id.
    pub(crate) by_id: OrdMap<MemberId, Permit>,
    /// The learners that have caught up and are waiting for an operator to promote them.
    pub(crate) held: OrdSet<MemberId>,
}

impl Permits {
    /// Removes the join permit of `id`, and its status as a learner that awaits promotion. Returns whether it had either.
    pub(crate) fn remove(&mut self, id: MemberId) -> bool {
        self.by_id.remove(&id).is_some() | self.held.remove(&id).is_some()
    }

    /// Moves the join permit of the member `old` to its replacement `id`. If `old` was a learner
    /// that awaited promotion by an operator, `id` takes over that status too.
    pub(crate) fn transfer(&mut self, old: MemberId, id: MemberId) {
        if let Some(permit) = self.by_id.remove(&old) {
            self.by_id.insert(id, Permit { id, ..permit });
        }
        if self.held.remove(&old).is_some() {
            self.held.insert(id);
        }
    }
}
