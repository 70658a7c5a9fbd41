//! A keyspace that continues one of etcd.

use std::sync::Arc;

use super::{Error, KeyValue, LeaseId, Operation, Revision};
use crate::access::Rules;
use crate::store::Store;
use crate::store::codec::access_codec::hash_rules;
use crate::store::encoding::hash;

impl Store {
    /// Fills an unused keyspace with leases, which get their full TTL, and with one version of each key. It continues at
    /// `revision`, compacted there. No version may be later than that, and no tombstone earlier.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`]: a key names a missing lease. Also the errors of granting a lease.
    pub(crate) fn load_keyspace(
        &mut self,
        revision: Revision,
        leases: impl IntoIterator<Item = (LeaseId, i64)>,
        versions: impl IntoIterator<Item = KeyValue>,
    ) -> Result<(), Error> {
        let state = &mut self.v3;
        for (id, ttl) in leases {
            state.leases.grant(id, ttl, self.clock)?;
        }
        let mut last_changes = Vec::new();
        for version in versions.into_iter().map(Arc::new) {
            if version.lease != 0 && state.leases.get(version.lease).is_none() {
                return Err(Error::LeaseNotFound);
            }
            state.leases.move_key(&version.key, 0, version.lease);
            state.keyspace.insert(&version);
            if version.mod_revision == revision {
                last_changes.push(version);
            }
        }
        if !last_changes.is_empty() {
            state.keyspace.record(revision, last_changes.into());
        }
        state.keyspace.swept = revision;
        state.skip_to(revision);
        Ok(())
    }

    /// Returns a hash of the current v3 keys, the users and the roles. It leaves out what differs between members of etcd: the
    /// history, and the hashes of passwords, which each member of 3.4 salts by itself.
    pub(crate) fn hash_loaded(&self) -> u64 {
        let keys = self
            .v3
            .keyspace
            .versions
            .live
            .values()
            .map(|key| key.hash());
        let mut rules = Rules::clone(self.access());
        for user in rules.users.values_mut() {
            user.password.clear();
        }
        let grants = self.v3.hash_grants().unwrap_or(0);
        hash::numbers([keys.fold(0, u64::wrapping_add), hash_rules(&rules), grants])
    }

    /// Carries out an operation of etcd's log, unless it fails, and compacts after it. `compacted` is the revision at which etcd is
    /// compacted, which decides whether a read in a transaction fails.
    pub(crate) fn replay_v3(&mut self, operation: &Operation, compacted: &mut Revision) {
        self.v3.keyspace.compacted = *compacted;
        // Its result has no receiver.
        let _ = self.execute_v3(operation);
        let keyspace = &mut self.v3.keyspace;
        *compacted = std::mem::replace(&mut keyspace.compacted, keyspace.revision);
        while keyspace.swept < keyspace.compacted {
            keyspace.sweep();
        }
    }
}
