//! The membership state that was added in cluster version 4: how the cluster was formed, which
//! hosts are permitted to join, and which learners await promotion.

use imbl::{OrdMap, OrdSet};

use oxetcd_base::cluster::{MemberId, Permit};

/// The way in which a cluster was formed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Origin {
    /// The cluster was formed with oxetcd's own options, not those of etcd 3.
    #[default]
    Native,
    /// The cluster is being formed from etcd 3's options or data, and is waiting until a majority
    /// of its initial voters have joined.
    Etcd3Forming,
    /// The cluster was formed with etcd 3's configuration options, or from etcd 3's data.
    Etcd3,
    /// The cluster was formed from etcd 3's options or data, and began serving when only a majority
    /// of its initial voters had joined. Each initial voter that is still missing has a permit in
    /// `Permits::by_id`.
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
    /// The join permits, by member id. A host keeps its permit until it has joined and caught up
    /// with the log.
    pub(crate) by_id: OrdMap<MemberId, Permit>,
    /// The learners that have caught up and are waiting for an operator to promote them.
    pub(crate) held: OrdSet<MemberId>,
}

impl Permits {
    /// Removes `id` from the hosts that are permitted to join, and from the learners that wait for
    /// an operator to promote them. Returns whether it was in either set.
    pub(crate) fn remove(&mut self, id: MemberId) -> bool {
        self.by_id.remove(&id).is_some() | self.held.remove(&id).is_some()
    }

    /// Moves the join permit of the member `old` to `id`, the member that replaces it. If `old` was
    /// a learner waiting for an operator to promote it, `id` must wait for that too.
    pub(crate) fn transfer(&mut self, old: MemberId, id: MemberId) {
        if let Some(permit) = self.by_id.remove(&old) {
            self.by_id.insert(id, Permit { id, ..permit });
        }
        if self.held.remove(&old).is_some() {
            self.held.insert(id);
        }
    }
}
