//! The leader's compactions of old v3 versions, where no retention is configured. They are ordinary entries, so members with other
//! settings apply the same.

use tracing::info;

use super::Core;
use crate::store::mvcc::{Keyspace, Revision};
use crate::store::{ClusterTime, Store};

/// The part of the quota that old versions may always take, so that a nearly full store is not compacted after each write.
const QUOTA_SHARE_MIN: u64 = 64;

/// The old versions that raise no alarm, since writes go on while a compaction is on its way. More of them do: the leader may have
/// other settings.
const LAG_BYTES: usize = 64 << 20;

impl Core {
    /// Sets whether compactions are left to a retention that the operator has configured.
    pub(crate) fn keep_history(&mut self, is_kept: bool) {
        self.keeps_history = is_kept;
    }

    /// Returns the revision at which to compact now, and logs it.
    pub(super) fn choose_compaction(&self, now: ClusterTime) -> Option<Revision> {
        if self.keeps_history {
            return None;
        }
        self.applier.with_store(|store| {
            let keyspace = store.keyspace();
            // Until then its sizes include what the last compaction frees.
            if !keyspace.is_swept_to(keyspace.compacted()) {
                return None;
            }
            let (revision, reason) = match self.settings.store_bytes_max {
                Some(quota) if is_near_quota(store, quota) => (halve(keyspace)?, "quota"),
                Some(_) | None => (keyspace.aged_compaction(now)?, "age"),
            };
            let history_bytes = keyspace.past_bytes();
            info!(revision, history_bytes, reason, "compacting automatically");
            Some(revision)
        })
    }

    /// Returns the bytes that count towards this member's alarm of the quota.
    pub(super) fn count_quota_bytes(&self, store: &Store) -> u64 {
        let allowance = if self.keeps_history { 0 } else { LAG_BYTES };
        (store.size().bytes - store.keyspace().past_bytes().min(allowance)) as u64
    }
}

/// Returns whether old versions take more than half of the space that the current data leaves.
fn is_near_quota(store: &Store, quota: u64) -> bool {
    let past = store.keyspace().past_bytes() as u64;
    let free = quota.saturating_sub(store.size().bytes as u64 - past);
    past > (free / 2).max((quota / QUOTA_SHARE_MIN).min(LAG_BYTES as u64 / 2))
}

/// Returns the revision in the middle of the history, unless there is none.
fn halve(keyspace: &Keyspace) -> Option<Revision> {
    let (oldest, current) = (keyspace.compacted().max(1), keyspace.revision());
    (oldest < current).then(|| current - (current - oldest) / 2)
}
