//! Decides the quota that this member enforces: the configured one, or less if its memory holds less.
//!
//! Any member's alarm stops the writes of the whole cluster, so the smallest member sets the limit.

use oxetcd_store::{Alarm, Store};

use super::Core;

/// The headroom of a store that is larger than the memory allows at the start, as a fraction of its size.
const HEADROOM_DIVISOR: u64 = 16;

/// The bounds of [`Core::lag_bytes`], and the fraction of the capacity that it is between them.
const LAG_BYTES_MIN: usize = 16 << 20;
const LAG_BYTES_MAX: usize = 64 << 20;
const LAG_DIVISOR: u64 = 8;

/// The least capacity of this member, whatever its memory is. It covers the store that the member
/// finds at its start, so that neither an upgrade nor a new member raises an alarm.
#[derive(Default)]
pub(super) struct Floor {
    bytes: u64,
    /// The cluster's commit index when this process first learned it.
    first_commit: Option<u64>,
    /// Whether the member has applied that index. Until then, the floor follows the store.
    is_fixed: bool,
}

impl Floor {
    pub(super) fn record_commit(&mut self, index: u64) {
        self.first_commit.get_or_insert(index);
    }
}

impl Core {
    /// Updates the floor, and publishes the quota in the metrics. Called once per tick.
    pub(super) fn maintain_quota(&mut self) {
        if self.leads() {
            let last = self.raft.raft.raft_log.last_index();
            self.floor.record_commit(last);
        }

        let (used, has_alarm) = self.applier.with_store(|store| {
            // Count as a leader does, because this member may become the leader.
            let used = self.count_bytes(store, self.keeps_history) + self.count_overhead(store);
            (used, store.write_stop() == Some(Alarm::Quota))
        });
        let needed = used + used / HEADROOM_DIVISOR;
        let applied = self.applied_index();
        let floor = &mut self.floor;
        if !floor.is_fixed {
            // A full store gets no headroom, or each restart would end its alarm and let it grow.
            floor.bytes = if has_alarm { used } else { needed };
            floor.is_fixed = floor.first_commit.is_some_and(|index| index <= applied);
        } else if self.settings.capacity.is_some_and(|bytes| needed <= bytes) {
            floor.bytes = 0;
        }

        let (quota, overhead) =
            (self.applier).with_store(|store| (self.find_quota(store), self.count_overhead(store)));
        self.metrics.quota_bytes.set(quota.unwrap_or(0));
        self.metrics.overhead_bytes.set(overhead);
    }

    /// Returns the size at which the alarm stops writes to `store`, or `None` if there is no limit.
    pub(super) fn find_quota(&self, store: &Store) -> Option<u64> {
        let configured = self.settings.store_bytes_max?;
        let Some(capacity) = self.settings.capacity else {
            return Some(configured);
        };

        let capacity = capacity.max(self.floor.bytes);
        let fitting = capacity.saturating_sub(self.count_overhead(store));
        // Keep it above 0, which stands for no limit in the metrics.
        Some(configured.min(fitting.max(1)))
    }

    /// Returns the store size to compare with the quota.
    pub(super) fn count_quota_bytes(&self, store: &Store) -> u64 {
        self.count_bytes(store, self.keeps_history && self.leads())
    }

    /// Returns the number of bytes of v3 history that are exempt from the quota. The exemption lets
    /// a nearly full store accept writes while it waits for automatic compaction.
    ///
    /// The exemption is capped, because the leader could be configured to retain the history
    /// instead of compacting it.
    pub(super) fn lag_bytes(&self) -> usize {
        let share = self.settings.capacity.unwrap_or(u64::MAX) / LAG_DIVISOR;
        (usize::try_from(share).unwrap_or(usize::MAX)).clamp(LAG_BYTES_MIN, LAG_BYTES_MAX)
    }

    /// Returns the bytes that use up the capacity, and do not count towards the quota.
    fn count_overhead(&self, store: &Store) -> u64 {
        let histories = (store.size().event_bytes + store.count_audit_bytes()) as u64;
        // Deleting keys does not shrink the histories. Let them take at most half of the capacity,
        // so that it can always end the alarm.
        let histories_max = self.settings.capacity.unwrap_or(u64::MAX) / 2;
        store.count_index_bytes() as u64 + histories.min(histories_max)
    }

    /// Returns the store size without up to [`Core::lag_bytes`] of old v3 key versions, if automatic compaction
    /// might be about to free them. `keeps_history` says that a configured retention disables that compaction.
    fn count_bytes(&self, store: &Store, keeps_history: bool) -> u64 {
        let keyspace = store.keyspace();
        let allowance = if keyspace.is_swept_to(keyspace.revision()) {
            // Only the tombstones of the last revision are left. No compaction can free them before
            // another write, so they must not keep the alarm active.
            usize::MAX
        } else if keeps_history {
            0
        } else {
            self.lag_bytes()
        };
        (store.size().bytes - keyspace.past_bytes().min(allowance)) as u64
    }
}
