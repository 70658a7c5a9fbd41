//! Decides the quota that this member enforces: the configured one, or less if its memory holds less.
//!
//! The smallest member sets the limit. Each member records its capacity in the store, so that the
//! others compact and refuse writes by it, also while that member lags or is down.

use std::time::Duration;

use oxetcd_store::{Alarm, Store, codec};

use super::Core;
use super::propose::OWN_COMMAND_WAIT;
use crate::consensus::message::{RaftKind, RaftMessage};

/// The fraction of another member's capacity that its history of v2 events is assumed to take at most.
const EVENTS_DIVISOR: u64 = 8;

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
    /// Records the leader's commit index, if `message` has it. A heartbeat's index ends at this member's log.
    pub(super) fn learn_commit(&mut self, message: &RaftMessage) {
        if message.kind == RaftKind::Append {
            self.record_commit(message.commit);
        } else if message.kind == RaftKind::ReadIndexResponse {
            // An idle cluster sends no append, but each member reads once at its start.
            self.record_commit(message.index);
        }
    }

    fn record_commit(&mut self, index: u64) {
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

        let me = self.settings.member;
        self.peer_capacity = self.applier.with_store(|store| {
            let others = store.capacities().filter(|(member, _)| *member != me);
            others.map(|(_, bytes)| bytes).min()
        });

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

    /// Records this member's capacity in the store, unless it has no quota. Called once per tick.
    ///
    /// A capacity above the quota matters too, because the overhead of small keys can use it up first.
    pub(super) fn record_capacity(&mut self, now: Duration) {
        let me = self.settings.member;
        let capacity = self.settings.store_bytes_max.and(self.find_own_capacity());
        let differs = self.applier.with_store(|store| {
            let recorded = store.capacities().find(|(member, _)| *member == me);
            store.records_capacities()
                && store.member(me).is_some()
                && recorded.map(|(_, bytes)| bytes) != capacity
        });
        let is_in_flight =
            (self.capacity_sent_at).is_some_and(|at| now.saturating_sub(at) < OWN_COMMAND_WAIT);
        if !differs || is_in_flight || !self.floor.is_fixed || self.leader().is_none() {
            return;
        }

        self.capacity_sent_at = Some(now);
        let command = codec::encode_capacity(me, capacity.unwrap_or(0));
        self.send_own_commands(vec![command], now);
    }

    /// Returns the size at which the alarm stops writes to `store`, or `None` if there is no limit.
    pub(super) fn find_quota(&self, store: &Store) -> Option<u64> {
        let configured = self.settings.store_bytes_max?;
        let own = (self.find_own_capacity())
            .map(|bytes| bytes.saturating_sub(self.count_overhead(store)));
        let of_peer = self.peer_capacity.map(|bytes| {
            // A smaller member keeps a shorter history of events than this one.
            let event_bytes = (store.size().event_bytes as u64).min(bytes / EVENTS_DIVISOR);
            bytes.saturating_sub(count_overhead(store, event_bytes, bytes))
        });

        let fitting = own.into_iter().chain(of_peer).min();
        // Keep it above 0, which stands for no limit in the metrics.
        Some(fitting.map_or(configured, |bytes| configured.min(bytes.max(1))))
    }

    fn find_own_capacity(&self) -> Option<u64> {
        Some(self.settings.capacity?.max(self.floor.bytes))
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
        let smallest = self
            .settings
            .capacity
            .into_iter()
            .chain(self.peer_capacity)
            .min();
        let share = smallest.unwrap_or(u64::MAX) / LAG_DIVISOR;
        (usize::try_from(share).unwrap_or(usize::MAX)).clamp(LAG_BYTES_MIN, LAG_BYTES_MAX)
    }

    fn count_overhead(&self, store: &Store) -> u64 {
        let capacity = self.settings.capacity.unwrap_or(u64::MAX);
        count_overhead(store, store.size().event_bytes as u64, capacity)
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

/// Returns the bytes that use up a member's `capacity`, and do not count towards the quota.
fn count_overhead(store: &Store, event_bytes: u64, capacity: u64) -> u64 {
    let histories = event_bytes + store.count_audit_bytes() as u64;
    // Deleting keys does not shrink the histories. Let them take at most half of the capacity,
    // so that it can always end the alarm.
    store.count_index_bytes() as u64 + histories.min(capacity / 2)
}
