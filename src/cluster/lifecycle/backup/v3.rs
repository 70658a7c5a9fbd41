//! The v3 keys and leases in a backup.

use std::sync::Arc;
use std::time::Duration;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::KeyRange;
use oxetcd_store::BumpError;
use oxetcd_store::mvcc::{KeyValue, Op, OpResult, Range};

use super::Backup;
use crate::upstream::etcd3::{HashError, KeysHash};

/// The size of the v3 keyspace.
#[derive(Clone, Copy, Debug, Default)]
pub struct V3Summary {
    pub revision: i64,
    /// The number of keys, which are also among those of [`super::Summary`].
    pub keys: usize,
    pub leases: usize,
}

impl V3Summary {
    pub(super) fn is_used(self) -> bool {
        self.revision > 1 || self.leases > 0
    }
}

impl<Keys> Backup<Keys> {
    /// Returns the size of the v3 keyspace; none if it was never used, except for a snapshot of etcd.
    pub fn v3_summary(&self) -> Option<V3Summary> {
        let summary = V3Summary {
            revision: self.store.keyspace().revision(),
            keys: self.store.keyspace().count(),
            leases: self.store.leases().count(),
        };
        (summary.is_used() || self.origin.is_some()).then_some(summary)
    }

    /// Returns the id, the granted TTL in seconds and the remaining time of each lease.
    pub fn leases(&self) -> impl Iterator<Item = (i64, u64, Duration)> {
        let (leases, now) = (self.store.leases().all(), self.store.clock());
        leases.map(move |(id, lease)| {
            let left = lease.latest_deadline(now).since(now);
            (id, lease.ttl.unsigned_abs(), left)
        })
    }

    /// Makes a restore continue more than `count` above the revision of the backup.
    ///
    /// # Errors
    ///
    /// [`BumpError`]: the result is too high.
    pub fn bump_revision(&mut self, count: u64) -> Result<(), BumpError> {
        self.store.bump_revision(count)
    }
}

impl Backup {
    /// Returns the hash that its member reports for the v3 keys at `revision`, or else at the last revision.
    ///
    /// # Errors
    ///
    /// [`HashError`]: the revision cannot be read.
    pub fn hash_keys(&self, revision: Option<i64>) -> Result<KeysHash, HashError> {
        let keyspace = self.store.keyspace();
        let revision = revision.unwrap_or(keyspace.revision());
        let hash = keyspace.hash_at(revision).map_err(|_| {
            if revision > keyspace.revision() {
                HashError::FutureRevision
            } else {
                HashError::Compacted
            }
        })?;
        Ok(KeysHash {
            hash: crc32c::crc32c(&hash.to_le_bytes()),
            revision,
            compacted: keyspace.compacted(),
        })
    }

    /// Returns the current version of each v3 key, in order.
    pub fn v3_keys(&self) -> Vec<Arc<KeyValue>> {
        let all = Op::Range(Range {
            range: KeyRange::prefix(b""),
            ..Range::default()
        });
        // Root may read every key.
        let Ok(OpResult::Range(view)) = self.store.read_v3(&Principal::Root, &all) else {
            return Vec::new();
        };
        view.read().kvs
    }
}
