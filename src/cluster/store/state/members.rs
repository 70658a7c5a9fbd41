//! The store's table of cluster members, their client URLs and their capacities, built by applying the Raft log.

use imbl::OrdMap;

use oxetcd_base::cluster::{Member, MemberId};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Members {
    by_id: OrdMap<MemberId, Entry>,
    /// The client URLs of each member that advertises more than one. Empty below cluster version 4.
    client_urls: OrdMap<MemberId, Vec<String>>,
    /// The bytes that each member with a quota can hold. Empty below cluster version 11.
    capacities: OrdMap<MemberId, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) member: Member,
    /// The store index at which the member's key below `/_etcd/machines` was written. It reveals
    /// whether another member with the same name has since overwritten that key.
    pub(crate) written: u64,
}

impl Members {
    pub(crate) fn get(&self, id: MemberId) -> Option<&Entry> {
        self.by_id.get(&id)
    }

    /// Returns all members, ordered by id.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.by_id.values()
    }

    /// Adds or replaces a member. `written` is the store index at which its key below
    /// `/_etcd/machines` was written.
    pub(crate) fn put(&mut self, member: Member, written: u64) {
        self.by_id.insert(member.id, Entry { member, written });
    }

    pub(crate) fn remove(&mut self, id: MemberId) -> Option<Entry> {
        self.client_urls.remove(&id);
        self.capacities.remove(&id);
        self.by_id.remove(&id)
    }

    pub(crate) fn client_urls(&self) -> &OrdMap<MemberId, Vec<String>> {
        &self.client_urls
    }

    /// Sets a member's client URLs. If `urls` is empty or `id` is not a member, clears them and returns false.
    pub(crate) fn set_client_urls(&mut self, id: MemberId, urls: Vec<String>) -> bool {
        let is_kept = !urls.is_empty() && self.by_id.contains_key(&id);
        if is_kept {
            self.client_urls.insert(id, urls);
        } else {
            self.client_urls.remove(&id);
        }
        is_kept
    }

    pub(crate) fn capacities(&self) -> &OrdMap<MemberId, u64> {
        &self.capacities
    }

    /// Sets a member's capacity. If `bytes` is 0 or `id` is not a member, clears it and returns false.
    pub(crate) fn set_capacity(&mut self, id: MemberId, bytes: u64) -> bool {
        let is_kept = bytes > 0 && self.by_id.contains_key(&id);
        if is_kept {
            self.capacities.insert(id, bytes);
        } else {
            self.capacities.remove(&id);
        }
        is_kept
    }
}
