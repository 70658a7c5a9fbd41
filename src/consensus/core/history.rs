//! The leader's compactions of old v3 versions, where no retention is configured. They are ordinary entries, so members with other
//! settings apply the same.

use std::time::Duration;

use tracing::info;

use super::Core;
use crate::store::mvcc::{Keyspace, Revision};
use crate::store::{ClusterTime, Store};

/// The part of the quota that old versions may always take, so that a nearly full store is not compacted after each write.
const QUOTA_SHARE_MIN: u64 = 64;

/// The old versions that raise no alarm, since writes go on while a compaction is on its way. More of them do: the leader may have
/// other settings.
const LAG_BYTES: usize = 64 << 20;

/// The old versions above which a compaction does not wait for the next heartbeat.
const URGENT_BYTES: usize = LAG_BYTES / 4;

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

    /// Proposes maintenance after entries were applied, if writes could outrun one step for each heartbeat.
    pub(super) fn hasten_maintenance(&mut self, now: Duration) {
        if !self.leads() || self.maintenance_proposed.is_some() {
            return;
        }
        let is_urgent = self.applier.with_store(|store| {
            let keyspace = store.keyspace();
            let is_near = |quota| is_near_quota(store, quota);
            !keyspace.is_swept_to(keyspace.compacted())
                || !self.keeps_history
                    && keyspace.past_bytes() > URGENT_BYTES
                    && self.settings.store_bytes_max.is_some_and(is_near)
        });
        if is_urgent && self.may_expire(now) {
            self.propose_maintenance(now);
        }
    }

    /// Returns the number of steps of maintenance to propose now. A sweep frees twice as many versions as were written since
    /// its last steps, so it keeps up with any rate of writes, at any round trip.
    pub(super) fn count_steps(&mut self) -> usize {
        let (behind, revision) = self.applier.with_store(|store| {
            let keyspace = store.keyspace();
            let last = self.maintained_revision;
            let last = last.filter(|_| !keyspace.is_swept_to(keyspace.compacted()));
            let behind = last.map_or(0, |last| keyspace.count_sweep_steps(last));
            (behind, keyspace.revision())
        });
        self.maintained_revision = Some(revision);
        1 + 2 * behind
    }

    /// Returns the bytes that count towards this member's alarm of the quota. Only the leader's retention keeps history.
    pub(super) fn count_quota_bytes(&self, store: &Store) -> u64 {
        let is_kept = self.keeps_history && self.leads();
        let allowance = if is_kept { 0 } else { LAG_BYTES };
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
