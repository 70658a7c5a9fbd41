//! Manages three parts of the membership state:
//!
//! - Join permits, which allow hosts to become members.
//! - Learners that wait for an operator to promote them.
//! - Whether the cluster was formed from etcd 3's options or data.

use oxetcd_base::cluster::reconfiguration::ListedMember;
use oxetcd_base::cluster::{ClusterVersion, Member, MemberId, Permit, PermitChange};

use crate::Store;
use crate::migrate::Feature;
use crate::state::permits::{Origin, Permits};

impl Store {
    /// Records that this new cluster was started with etcd 3's options, or from imported etcd 3
    /// data. Only operators change the members of such a cluster.
    ///
    /// `permits` reserve member IDs for the other initial members.
    ///
    /// Call this after adding the founding member. [`Store::is_forming`] then returns true until a
    /// majority of the voters has joined.
    pub fn mark_as_etcd3(&mut self, permits: impl IntoIterator<Item = Permit>) {
        self.upgrade(ClusterVersion::V4);
        let permits = permits.into_iter().map(|permit| (permit.id, permit));
        self.permits = Permits {
            origin: Origin::Etcd3Forming,
            by_id: permits.collect(),
            ..Permits::default()
        };
        self.update_origin();
    }

    /// Drops all join permits, which reserve member IDs for hosts that have yet to join. Called
    /// when the store is recovered as a one-member cluster, which must not wait for those hosts.
    pub fn drop_permits(&mut self) {
        let is_marked = self.is_etcd3();
        self.permits = Permits::default();
        // Keep the record that the cluster was formed from etcd 3's options or data.
        if is_marked {
            self.permits.origin = Origin::Etcd3;
        }
    }

    /// Returns whether the cluster was formed from etcd 3's options or data. Only operators change the members of such a cluster.
    pub fn is_etcd3(&self) -> bool {
        self.permits.origin != Origin::Native
    }

    /// Returns whether the cluster still waits for a majority of its initial voters to join. Meanwhile no member serves
    /// clients.
    pub fn is_forming(&self) -> bool {
        self.permits.origin == Origin::Etcd3Forming
    }

    /// Returns the initial members that are configured as voters, but do not vote yet. The cluster
    /// serves clients only while a majority of all voters is reachable, and these members count
    /// towards the total.
    pub fn missing_voters(&self) -> impl Iterator<Item = MemberId> {
        let are_initial = self.is_forming() || self.permits.origin == Origin::Etcd3Incomplete;
        let voters = self
            .join_permits()
            .filter(move |permit| are_initial && !permit.is_learner);
        voters.map(|permit| permit.id)
    }

    /// Returns the sorted names of the initial members that should be voters but do not vote yet. A
    /// member without a name is listed by its peer URL.
    pub fn name_missing_voters(&self) -> Vec<&str> {
        let permits = self.missing_voters().filter_map(|id| self.permit(id));
        let names = permits.filter_map(|permit| {
            let name = Some(&permit.name).filter(|name| !name.is_empty());
            name.or(permit.peer_urls.first()).map(String::as_str)
        });

        let mut names: Vec<_> = names.collect();
        names.sort_unstable();
        names
    }

    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.get(id).map(|entry| &entry.member)
    }

    pub fn permit(&self, id: MemberId) -> Option<&Permit> {
        self.permits.by_id.get(&id)
    }

    /// Returns all join permits (member IDs reserved for joining hosts), ordered by member ID.
    pub fn join_permits(&self) -> impl Iterator<Item = &Permit> {
        self.permits.by_id.values()
    }

    /// Returns the join permits of hosts that are not members yet.
    pub fn unused_permits(&self) -> impl Iterator<Item = &Permit> {
        self.join_permits()
            .filter(|permit| self.member(permit.id).is_none())
    }

    /// Lists the members, and the hosts that are permitted to join but have not joined yet. The
    /// list is ordered by id.
    pub fn listed_members(&self) -> Vec<ListedMember> {
        let list = |id, name: &str, peer_urls| ListedMember {
            id,
            name: name.to_owned(),
            peer_urls,
            is_learner: self.stays_learner(id),
        };

        let joined = self
            .members()
            .map(|member| list(member.id, &member.name, vec![member.peer_url.clone()]));
        let expected = self
            .unused_permits()
            .map(|permit| list(permit.id, &permit.name, permit.peer_urls.clone()));

        let mut members: Vec<ListedMember> = joined.chain(expected).collect();
        members.sort_by_key(|member| member.id);
        members
    }

    /// Returns whether `id` was added as a learner, and has not been promoted.
    pub fn stays_learner(&self, id: MemberId) -> bool {
        self.permits.held.contains(&id) || self.permit(id).is_some_and(|permit| permit.is_learner)
    }

    pub(super) fn change_permits(&mut self, change: &PermitChange) {
        if !self.accepts(Feature::JoinPermits) {
            return;
        }

        match change {
            PermitChange::Put(permit) => {
                let before = self.permits.by_id.insert(permit.id, permit.clone());
                // Mark the cluster as fully formed, so that the new host is not counted as a
                // missing initial voter. The leader issues a new join permit only after all initial
                // voters have joined or been removed.
                if before.is_none() && self.permits.origin == Origin::Etcd3Incomplete {
                    self.permits.origin = Origin::Etcd3;
                }
            }
            PermitChange::Hold(id) => {
                if self.permits.remove(*id) {
                    self.permits.held.insert(*id);
                }
            }
            PermitChange::Promote(id) => {
                self.permits.remove(*id);
                self.update_origin();
            }
            PermitChange::Mark => self.permits.origin = Origin::Etcd3,
        }
    }

    /// Marks a forming cluster as formed once a majority of its initial voters has joined, so that
    /// it starts to serve clients.
    fn update_origin(&mut self) {
        let is_voter = |id| self.permit(id).is_none() && !self.stays_learner(id);
        let joined = self.members().filter(|member| is_voter(member.id)).count();
        let missing = self.missing_voters().count();

        if self.is_forming() && missing == 0 {
            self.permits.origin = Origin::Etcd3;
        } else if self.is_forming() && joined > missing {
            self.permits.origin = Origin::Etcd3Incomplete;
        }
    }
}
