//! The peers that this member accepts: the members of its applied configuration, and those that joined later and prove
//! it by their chain of admissions.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, PoisonError, RwLock};

use tokio::sync::watch;

use oxetcd_base::cluster::{ClusterId, Member, MemberId, PublicKey};

use super::hello::Hello;
use super::refusal::Refusal;
use crate::transport::Identity;

/// The keys of the members. The sending side sets them, the receiving side reads them.
pub struct KnownMembers {
    /// The ids of removed members, as far as the removal is on this member's disk.
    removed_ids: watch::Receiver<BTreeSet<MemberId>>,
    /// The members of the applied configuration.
    members: watch::Sender<Vec<Member>>,
    keys: RwLock<Keys>,
}

#[derive(Default)]
struct Keys {
    /// The members of the applied configuration.
    members: HashMap<MemberId, PublicKey>,
    /// Members whose admission is not applied here yet.
    admitted: HashMap<MemberId, Identity>,
}

impl KnownMembers {
    /// Creates an empty set. A peer whose id is in `removed_ids` was removed from the cluster.
    pub fn new(removed_ids: watch::Receiver<BTreeSet<MemberId>>) -> Arc<Self> {
        Arc::new(Self {
            removed_ids,
            members: watch::Sender::default(),
            keys: RwLock::default(),
        })
    }

    /// Returns the ids of removed members, now and later.
    pub(in crate::transport) fn removed_ids(&self) -> watch::Receiver<BTreeSet<MemberId>> {
        self.removed_ids.clone()
    }

    /// Returns the members of the applied configuration, now and later.
    pub fn members(&self) -> watch::Receiver<Vec<Member>> {
        self.members.subscribe()
    }

    /// Sets the members of the applied configuration.
    pub fn set(&self, members: &[Member]) {
        self.members.send_replace(members.to_vec());
        let mut keys = self.keys.write().unwrap_or_else(PoisonError::into_inner);
        let new = members.iter().map(|member| (member.id, member.key));
        let Keys { members, admitted } = &mut *keys;
        *members = new.collect();
        admitted.retain(|id, _| !members.contains_key(id) && !self.is_removed(*id));
    }

    /// Returns the member with this id, if it is known only by its chain of admissions.
    pub(in crate::transport) fn admitted(&self, id: MemberId) -> Option<Identity> {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        keys.admitted.get(&id).cloned()
    }

    /// Checks that the sender of `hello`, which holds its key, is a member of `cluster`.
    ///
    /// # Errors
    ///
    /// - [`Refusal::Removed`]: it was one.
    /// - [`Refusal::OtherKey`]: the member with its id has another key.
    /// - [`Refusal::NotAMember`]: it is unknown, and its chain of admissions does not end at a known member.
    pub(in crate::transport) fn check(
        &self,
        cluster: ClusterId,
        hello: &Hello,
    ) -> Result<(), Refusal> {
        let Identity { id, key, .. } = hello.identity;
        if self.is_removed(id) {
            return Err(Refusal::Removed);
        }
        let known = self.key_of(id);
        // An admission is valid only while its signer is a member, so it is checked each time.
        if let Some(known) = known {
            return if known == key {
                Ok(())
            } else {
                Err(Refusal::OtherKey(id))
            };
        }
        let is_removed = |id| self.is_removed(id);
        let key_of = |id| self.key_of(id);
        if !hello
            .admissions
            .proves(cluster, (id, key), key_of, is_removed)
        {
            return Err(Refusal::NotAMember(id));
        }
        let mut keys = self.keys.write().unwrap_or_else(PoisonError::into_inner);
        keys.admitted.insert(id, hello.identity.clone());
        Ok(())
    }

    /// Returns the key of a member of the applied configuration.
    fn key_of(&self, id: MemberId) -> Option<PublicKey> {
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        keys.members.get(&id).copied()
    }

    fn is_removed(&self, id: MemberId) -> bool {
        self.removed_ids.borrow().contains(&id)
    }
}
