//! Authorship proofs: evidence that an authenticated caller wrote a key's current value while
//! access control was on. Hosts require this evidence before they run a hook that is defined in a
//! key.
//!
//! Proofs exist from cluster version 6 on, and are created only for tracked
//! keys. A proof covers one version of its key, so each later write needs a new proof.
//! Proofs are stored separately from the audit records, and outlive them.

use std::collections::BTreeSet;

use bytes::Bytes;
use imbl::OrdMap;

use oxetcd_base::access::{Need, Principal};
use oxetcd_base::api::Api;
use oxetcd_fleet::history::ByteString;

use super::client_authors::is_client;
use super::keys::StoredKey;
use super::prefixes::list_ancestors;
use super::record::AuditRecord;
use crate::Store;
use crate::encoding::hash;
use crate::migrate::Rule;

/// The keys of one keyspace whose values were written by an authenticated caller, each with the
/// index or revision of that write. Hosts run a hook that is defined in a key only if that key is
/// in this set.
#[derive(Clone, Default)]
pub(super) struct Proofs {
    versions: OrdMap<Bytes, u64>,
    hash: u64,
}

/// A key's state before and after an ordinary write (not `etcdctl apply` or `undo`). The write may
/// have left the key unchanged.
pub(super) struct WrittenKey {
    pub(super) key: ByteString,
    pub(super) before: Option<StoredKey>,
    pub(super) after: Option<StoredKey>,
}

impl WrittenKey {
    /// Returns whether the write has removed a key that had a TTL or a lease.
    pub(super) fn is_expiring_removal(&self) -> bool {
        self.after.is_none() && self.before.as_ref().is_some_and(|old| old.is_temporary)
    }
}

/// The rule for when a write records its caller as the author of a value. It applies to ordinary
/// writes, not to `etcdctl apply` or `undo`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Authorship {
    /// No value is attributed to the caller. Used for writes that skip access control, such as a
    /// member's own commands.
    None,
    /// The caller is the author only of the values that the write changes. For example, refreshing
    /// a key's TTL does not make the caller the author of a value that it may never have seen.
    ChangedValues,
    AllValues,
}

impl Proofs {
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Bytes, &u64)> {
        self.versions.iter()
    }

    /// Returns a hash of the key versions that have an authenticated author, or `None` if there are
    /// no such versions.
    pub(super) fn hash(&self) -> Option<u64> {
        (!self.versions.is_empty()).then_some(self.hash)
    }

    /// Records that `version` of `key` was written by an authenticated author. Passing `None`
    /// removes that record.
    pub(super) fn set(&mut self, key: &[u8], version: Option<u64>) {
        let hash_of = |version| hash::numbers([hash::bytes(key), version]);

        // Copy the key, so that the map does not keep the whole request's buffer alive.
        let old = match version {
            Some(version) => self.versions.insert(Bytes::copy_from_slice(key), version),
            None => self.versions.remove(key),
        };
        self.hash = self.hash.wrapping_sub(old.map_or(0, hash_of));
        self.hash = self.hash.wrapping_add(version.map_or(0, hash_of));
    }
}

impl Store {
    /// Returns whether an authenticated caller is known to have written `stored`, a version of
    /// `key`. Always returns false if that version has a TTL or a lease, because the audit log does
    /// not track expiring keys.
    pub(super) fn is_proven(&self, api: Api, key: &[u8], stored: &StoredKey) -> bool {
        let proven = self.audit.proofs[api as usize].versions.get(key);
        !stored.is_temporary && proven == Some(&stored.modified)
    }

    /// Returns whether a change that `caller` applies now would be recorded with an authenticated
    /// author.
    pub fn can_prove(&self, caller: &Principal) -> bool {
        self.follows(Rule::WritesLeaveProofs)
            && self.access.enabled
            && *caller != Principal::Anonymous
            && !(is_client(caller) && self.follows(Rule::ClientsLeaveNoProofs))
    }

    /// Lists the keys in `record` whose current value is known to come from an authenticated user.
    /// Call this before changing the keys. A later undo uses the list to decide which restored
    /// values count as authenticated.
    pub(super) fn list_proven(&self, record: &AuditRecord) -> BTreeSet<ByteString> {
        let keys = record.keys.iter().map(|diff| &diff.key);
        keys.filter(|key| self.has_proven_value(record.api, key))
            .cloned()
            .collect()
    }

    /// Records, for each key that an `apply` or an `undo` has just written, whether its value has
    /// an authenticated author.
    pub(super) fn prove_order(&mut self, record: &AuditRecord, caller: &Principal) {
        // An undo restores values that someone else wrote. So count a restored value as
        // authenticated only if its original write was.
        let restored = record
            .undoes
            .map(|id| self.audit.find(id).unwrap_or_default().proven_before);

        for diff in &record.keys {
            let has_author = restored
                .as_ref()
                .is_none_or(|keys| keys.contains(&diff.key));
            let mut version = None;
            if has_author && self.can_prove(caller) {
                let stored = self.find_stored(record.api, &diff.key);
                version = stored.map(|stored| stored.modified);
            }
            self.audit.proofs[record.api as usize].set(&diff.key, version);
        }
    }

    /// Records whether the written value has an authenticated author. Used for writes other than
    /// `apply` and `undo`.
    ///
    /// Returns whether the previous value had an authenticated author. Only then can an undo of
    /// this write restore that status.
    pub(super) fn prove_write(
        &mut self,
        api: Api,
        WrittenKey { key, before, after }: &WrittenKey,
        authorship: Authorship,
    ) -> bool {
        if !self.follows(Rule::WritesLeaveProofs) || !self.audit.tracked(api).contains(key) {
            return false;
        }

        let was_proven = before
            .as_ref()
            .is_some_and(|old| self.is_proven(api, key, old));

        let permanent = after.as_ref().filter(|new| !new.is_temporary);
        let proven = permanent.filter(|new| {
            let keeps_value = before.as_ref().is_some_and(|old| old.value == new.value);
            let is_from_caller = match authorship {
                Authorship::None => false,
                Authorship::ChangedValues => !keeps_value,
                // Check that the key was really written, because a retry with an idempotency
                // key succeeds without writing.
                Authorship::AllValues => before
                    .as_ref()
                    .is_none_or(|old| old.modified != new.modified),
            };
            let keeps_proof = was_proven && keeps_value;
            keeps_proof
                || is_from_caller
                    && self.excludes_guests(api, key)
                    && self.excludes_clients(api, key)
        });
        self.audit.proofs[api as usize].set(key, proven.map(|new| new.modified));
        was_proven
    }

    /// Discards the authorship proofs of values that have since been overwritten or deleted.
    pub(super) fn drop_stale_proofs(&mut self, api: Api) {
        let proofs = self.audit.proofs[api as usize].clone();

        for (key, _) in proofs.iter() {
            // Skip the keys that the audit log tracks. Their proofs cannot be stale, because every
            // write to such a key updates or removes its proof.
            let is_tracked = self.audit.tracked(api).contains(key);
            if !is_tracked && !self.has_proven_value(api, key) {
                self.audit.proofs[api as usize].set(key, None);
            }
        }
    }

    fn has_proven_value(&self, api: Api, key: &[u8]) -> bool {
        self.find_stored(api, key)
            .is_some_and(|stored| self.is_proven(api, key, &stored))
    }

    /// Returns whether a write to `key` counts as coming from somebody other than a site's client.
    fn excludes_clients(&self, api: Api, key: &ByteString) -> bool {
        !self.follows(Rule::ClientsLeaveNoProofs) || !self.is_open_to_clients(api, &key.to_text())
    }

    /// Returns whether the current access rules forbid anonymous writes to `key`.
    ///
    /// If so, a write to `key` must come from an authenticated caller. The store has to infer this,
    /// because the Raft log entry of a v2 write does not identify its caller.
    fn excludes_guests(&self, api: Api, key: &ByteString) -> bool {
        if !self.access.enabled {
            return false;
        }
        if api == Api::V3 {
            return true;
        }

        // Check the parent too, because write access to a directory is enough to create an
        // automatically numbered key in it with `POST`.
        let key = key.to_text();
        let parent = list_ancestors(&key).next().unwrap_or("/");
        let guest = &Principal::Anonymous;
        !self.access.allows(guest, Need::Write, &key)
            && !self.access.allows(guest, Need::Write, parent)
            && !self.access.allows_below(guest, Need::Write, parent)
    }
}
