//! Compacts the v3 history automatically if no retention is configured.
//!
//! Each compaction goes through the Raft log, so all members compact at the same revision,
//! regardless of their own settings.

use std::time::Duration;

use tracing::info;

use oxetcd_base::access::Principal;
use oxetcd_store::mvcc::{self, Keyspace, Operation, Revision};
use oxetcd_store::{ClusterTime, Store};

use super::Core;
use super::propose::OWN_COMMAND_WAIT;

/// The fraction of the quota (1/64) that old v3 key versions must exceed before they are compacted
/// to free space. Without this threshold, a nearly full store would be compacted after every write.
///
/// For large quotas, the threshold is capped at half of [`Core::lag_bytes`].
const QUOTA_SHARE_MIN: u64 = 64;

/// The size of the v3 history above which compaction is urgent, as a fraction of [`Core::lag_bytes`].
/// If the store is also near its quota, the leader compacts at once, instead of at the next heartbeat.
const URGENT_DIVISOR: usize = 4;

impl Core {
    /// Records whether the operator has configured a retention for the v3 history. A configured
    /// retention replaces the default compaction policy of `choose_compaction`.
    pub(crate) fn keep_history(&mut self, is_kept: bool) {
        self.keeps_history = is_kept;
    }

    /// Returns the revision for an automatic compaction, if one is due, and logs the reason.
    pub(super) fn choose_compaction(&self, now: ClusterTime) -> Option<Revision> {
        if self.keeps_history {
            return None;
        }

        self.applier.with_store(|store| {
            let keyspace = store.keyspace();
            // Do not compact again until the last compaction has freed the old versions, because
            // the store's size still includes them.
            if !keyspace.is_swept_to(keyspace.compacted()) {
                return None;
            }

            let (revision, reason) = if self.needs_space(store) {
                (halve(keyspace)?, "quota")
            } else {
                (keyspace.aged_compaction(now)?, "age")
            };
            let history_bytes = keyspace.past_bytes();
            info!(revision, history_bytes, reason, "compacting automatically");
            Some(revision)
        })
    }

    /// Proposes a log entry that frees old v3 key versions, if that is too urgent to leave to the
    /// next tick. It is urgent in two cases:
    ///
    /// - An earlier compaction has not freed all of its versions yet, because each log entry frees
    ///   only one batch.
    /// - The store is nearing its quota, old versions are large (see `URGENT_DIVISOR`), and no
    ///   history retention is configured.
    pub(super) fn hasten_maintenance(&mut self, now: Duration) {
        if !self.leads() || self.maintenance_proposed.is_some() {
            return;
        }

        let is_urgent = self.applier.with_store(|store| {
            let keyspace = store.keyspace();
            !keyspace.is_swept_to(keyspace.compacted())
                || !self.keeps_history
                    && keyspace.past_bytes() > self.lag_bytes() / URGENT_DIVISOR
                    && self.needs_space(store)
        });

        if is_urgent && self.may_expire(now) {
            self.propose_maintenance(now);
        }
    }

    /// Returns how many `Maintain` log entries to propose, normally 1. Each entry frees one batch
    /// of the key versions that a compaction has made obsolete.
    pub(super) fn count_steps(&mut self) -> usize {
        let (behind, revision) = self.applier.with_store(|store| {
            let keyspace = store.keyspace();
            let last = self.maintained_revision;
            let last = last.filter(|_| !keyspace.is_swept_to(keyspace.compacted()));
            let behind = last.map_or(0, |last| keyspace.count_sweep_steps(last));
            (behind, keyspace.revision())
        });

        self.maintained_revision = Some(revision);
        // While obsolete versions remain, free twice as many as were written since the last call,
        // so that freeing outpaces any write rate.
        1 + 2 * behind
    }

    /// Requests a compaction if this follower's old v3 versions are about to raise its alarm. Below
    /// cluster version 11, the leader does not know the quota of a member with less memory. Called once per tick.
    pub(super) fn request_compaction(&mut self, now: Duration) {
        if self.leads() || self.keeps_history || self.leader().is_none() {
            return;
        }

        let due = self.applier.with_store(|store| {
            let keyspace = store.keyspace();
            // A leader with the same quota compacts long before this point.
            let is_due = keyspace.past_bytes() > self.lag_bytes() / 2
                && store.size().bytes as u64 > self.find_quota(store)?
                && keyspace.is_swept_to(keyspace.compacted());
            if !is_due {
                return None;
            }
            Some((keyspace.compacted(), halve(keyspace)?))
        });
        let Some((compacted, revision)) = due else {
            return;
        };
        let is_in_flight = |(earlier, at): (Revision, Duration)| {
            earlier == compacted && now.saturating_sub(at) < OWN_COMMAND_WAIT
        };
        if self.compaction_requested.is_some_and(is_in_flight) {
            return;
        }

        info!(revision, "requesting a compaction to stay within the quota");
        self.compaction_requested = Some((compacted, now));
        let request = mvcc::encode(&Principal::Root, &Operation::Compact(revision));
        self.send_own_commands(vec![request], now);
    }

    fn needs_space(&self, store: &Store) -> bool {
        (self.find_quota(store)).is_some_and(|quota| is_near_quota(store, quota, self.lag_bytes()))
    }
}

/// Returns whether old key versions use more than half of the space available to them, which is the
/// quota minus the live data. Returns false if the old versions are too small to be worth
/// compacting.
fn is_near_quota(store: &Store, quota: u64, lag_bytes: usize) -> bool {
    let past = store.keyspace().past_bytes() as u64;
    let free = quota.saturating_sub(store.size().bytes as u64 - past);
    past > (free / 2).max((quota / QUOTA_SHARE_MIN).min(lag_bytes as u64 / 2))
}

/// Returns the revision halfway between the last compaction and now, or `None` if there is nothing to compact.
fn halve(keyspace: &Keyspace) -> Option<Revision> {
    let oldest = keyspace.compacted().max(1);
    let current = keyspace.revision();
    (oldest < current).then(|| current - (current - oldest) / 2)
}
