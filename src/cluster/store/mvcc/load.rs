//! Importing a v3 keyspace from etcd's data.

use oxetcd_base::access::Rules;

use super::version::Change;
use super::{Error, KeyValue, LeaseId, Operation, Revision};
use crate::Store;
use crate::codec::access_codec::hash_rules;
use crate::encoding::hash;

impl Store {
    /// Fills an unused keyspace with imported data, and sets its revision to `revision`. The leases
    /// get their full TTL.
    ///
    /// `compacted` is the revision at which the data was last compacted, or -1 if it never was.
    /// `versions` holds the remaining key versions, in write order.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`] if a key names a missing lease, or any error from granting a lease.
    pub fn load_keyspace(
        &mut self,
        compacted: Revision,
        revision: Revision,
        leases: impl IntoIterator<Item = (LeaseId, i64)>,
        versions: impl IntoIterator<Item = KeyValue>,
    ) -> Result<(), Error> {
        let state = &mut self.v3;
        for (id, ttl) in leases {
            state.leases.grant(id, ttl, self.clock)?;
        }

        state.skip_to(revision);
        let keyspace = &mut state.keyspace;
        keyspace.compacted = compacted;
        keyspace.swept = compacted.max(0);

        let mut versions = versions.into_iter().peekable();
        while let Some(written) = versions.peek().map(|first| first.mod_revision) {
            let mut changes = Vec::new();
            while let Some(version) = versions.next_if(|next| next.mod_revision == written) {
                let change = Change::from(version);
                keyspace.insert(change.at(written));
                changes.push(change);
            }
            if written >= compacted {
                keyspace.record(written, changes.into());
            }
        }

        if !state.attach_keys_to_leases() {
            return Err(Error::LeaseNotFound);
        }
        Ok(())
    }

    /// Returns a hash of the current v3 keys, the users and the roles. It is used to check that the
    /// hosts of an etcd cluster have imported the same data.
    ///
    /// The hash omits the history and the password hashes, because both can differ between healthy
    /// etcd members. Each etcd 3.4 member salts passwords independently.
    pub fn hash_loaded(&self) -> u64 {
        let keys = self
            .v3
            .keyspace
            .versions
            .live
            .values()
            .map(|key| key.hash());

        // Leave out etcd's revision of the users, because the hashes in recorded takeovers do not cover it.
        let mut rules = Rules::clone(self.access());
        rules.passwords = rules.users.len() as u64;
        for user in rules.users.values_mut() {
            user.password.clear();
        }

        let grants = self.v3.hash_grants().unwrap_or(0);
        hash::numbers([keys.fold(0, u64::wrapping_add), hash_rules(&rules), grants])
    }

    /// Replays an operation from etcd's log during an import. A failing operation has no effect.
    ///
    /// `compacted` is the revision up to which etcd had compacted at that point in its log.
    /// Replaying a compaction updates it.
    pub fn replay_v3(&mut self, operation: &Operation, compacted: &mut Revision) {
        // Temporarily use etcd's compaction revision, because this store may have compacted
        // further. Otherwise a transaction that reads an old revision could fail here, although it
        // succeeded in etcd.
        let store_compacted = std::mem::replace(&mut self.v3.keyspace.compacted, *compacted);
        // Ignore the result, because no client waits for a replayed operation.
        let _ = self.execute_v3(operation);
        *compacted = self.v3.keyspace.compacted;
        self.v3.keyspace.compacted = store_compacted.max(*compacted);
    }

    /// Compacts the v3 history until old key versions take at most `bytes`, and frees their memory
    /// at once. Always keeps the changes of the latest revision.
    pub fn limit_v3_history(&mut self, bytes: u64) {
        let keyspace = &mut self.v3.keyspace;
        loop {
            while keyspace.swept < keyspace.compacted {
                keyspace.sweep();
            }

            match keyspace.changes.get_next(&(keyspace.swept + 1)) {
                Some((&next, _)) if keyspace.past_bytes() as u64 > bytes => {
                    keyspace.compacted = next
                }
                Some(_) | None => return,
            }
        }
    }
}
