//! Metrics of the driver and the WAL thread. Any thread may read them without a lock.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use oxetcd_base::metrics::{Histogram, Longest, Number};

use super::operation_counts::OperationCounts;
use crate::wal::{Presence, Vanished};

/// The threshold at which applying a batch of log entries is counted and logged as slow.
pub(super) const SLOW_APPLY: Duration = Duration::from_millis(50);

/// The threshold at which a WAL write is logged as slow.
pub(super) const SLOW_WRITE: Duration = Duration::from_millis(100);

/// Minimum interval between two rate-limited warnings of the same kind.
const LINE_PERIOD: Duration = Duration::from_secs(1);

/// The timeout for checking that the data directory has not been moved or deleted. The check blocks
/// if the file system hangs.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The measurements of one member since it started.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Number of times that this member has seen the leader change since it started.
    pub leader_changes: Number,
    /// The index of the last entry that is known to be committed.
    pub committed: Number,
    /// Number of writes that timed out before this member applied them.
    pub failed_writes: Number,
    /// Number of v2 watches that are currently waiting for an event.
    pub watches: Number,
    /// Watches that were ended because their client read too slowly.
    pub lagged_watches: Number,
    /// Time to apply a batch of log entries, including the delivery of their responses and watch
    /// events.
    pub applies: Histogram,
    /// The number of batches of log entries that took longer than 50 ms to apply.
    pub slow_applies: Number,
    /// The duration of each write to the write-ahead log, including the sync to disk.
    pub log_writes: Histogram,
    /// The duration of the slowest recent write to the log.
    pub longest_log_write: Longest,
    /// The total size of the entries written to the log, in bytes.
    pub log_written_bytes: Number,
    /// The total size of the write-ahead log's segments, in bytes. Updated at startup and after
    /// each write.
    pub log_bytes: Number,
    /// Time to encode and write a snapshot.
    pub snapshots: Histogram,
    /// The size of the last written snapshot, in bytes.
    pub snapshot_bytes: Number,
    /// The number of failed attempts to write a snapshot, for example on a full disk.
    pub failed_snapshots: Number,
    /// The quota that this member enforces, in bytes, or 0 if there is none.
    pub quota_bytes: Number,
    /// The approximate memory of the store that does not count towards the quota, in bytes.
    pub overhead_bytes: Number,
    pub operations: OperationCounts,
    /// Reads that timed out although there was a leader.
    pub slow_reads: Number,
    /// Reads that timed out while there was no leader.
    pub leaderless_reads: Number,
    /// Heartbeats that were more than one interval late.
    pub late_heartbeats: Number,
    /// The time of the last tick, used to detect late heartbeats. Set only while this member leads
    /// and has followers. Encoded by [`encode_time`].
    led_at: Number,
    /// The time at which the oldest unsynced write was queued, if there is one. Encoded by
    /// `encode_time`.
    unsynced_since: Number,
    /// The time since which the leader has refused requests because it cannot reach a majority of
    /// the voters. Initial voters that have not joined yet count as unreachable. Encoded by
    /// [`encode_time`].
    quorum_lost_since: Number,
    /// Whether this member leads a full cluster that admits a host in place of a silent voter, as 0 or 1.
    vacancy: Number,
    /// The probe that detects a moved or deleted WAL. It is set when the WAL thread starts.
    log: OnceLock<Arc<Presence>>,
    /// The lock that serializes checks of the data directory, so that a hung file system blocks only one thread.
    lookup: AssertUnwindSafe<Arc<tokio::sync::Mutex<()>>>,
}

impl Metrics {
    /// Registers the WAL, so that [`Metrics::check_log`] can detect if it is moved or deleted.
    pub(super) fn watch_log(&self, presence: Arc<Presence>) {
        self.log.get_or_init(|| presence);
    }

    /// Checks that the data directory has not been moved or deleted. Blocks if the file system
    /// hangs.
    ///
    /// # Errors
    ///
    /// [`Vanished`]: the directory is no longer at its path.
    pub fn check_log(&self) -> Result<(), Vanished> {
        self.log.get().map_or(Ok(()), |log| log.check_directory())
    }

    /// Runs [`Metrics::check_log`] on another thread. Returns `None` if the file system does not respond.
    pub async fn probe_log(self: Arc<Self>) -> Option<Result<(), Vanished>> {
        let checking = async {
            let turn = self.lookup.clone().lock_owned().await;
            let check = move || (self.check_log(), turn).0;
            tokio::task::spawn_blocking(check).await.ok()
        };
        tokio::time::timeout(LOOKUP_TIMEOUT, checking).await.ok()?
    }

    /// Records a Raft tick. If the tick is overdue, counts one late heartbeat for each follower.
    /// `followers` is 0 unless this member is the leader.
    pub(super) fn record_tick(&self, followers: usize, interval: Duration, now: Duration) {
        let last = self.led_at.get().checked_sub(1).map(Duration::from_nanos);
        if last.is_some_and(|last| now > last + 2 * interval) {
            self.late_heartbeats.add(followers as u64);
        }
        self.led_at.set(encode_time((followers > 0).then_some(now)));
    }

    /// Records when the oldest unsynced WAL write was queued; `None` if all writes are synced.
    pub(super) fn set_unsynced_since(&self, since: Option<Duration>) {
        self.unsynced_since.set(encode_time(since));
    }

    /// Records whether the leader has stopped serving clients because it cannot reach a majority of
    /// the voters. Repeated calls during an outage do not reset the outage's start time.
    pub(super) fn set_quorum_lost(&self, is_lost: bool, now: Duration) {
        let since = is_lost.then(|| self.quorum_lost_since().unwrap_or(now));
        self.quorum_lost_since.set(encode_time(since));
    }

    /// Returns the time at which the leader stopped serving clients for lack of a majority, or
    /// `None` if it has not stopped.
    ///
    /// This happens only while some initial voters have not joined, because Raft does not count
    /// them. Suppose that three of five have joined, and one fails. Raft keeps its leader with two
    /// votes of three, but serving clients with two of five would risk split brain.
    pub fn quorum_lost_since(&self) -> Option<Duration> {
        let nanos = self.quorum_lost_since.get().checked_sub(1);
        nanos.map(Duration::from_nanos)
    }

    pub(super) fn set_vacancy(&self, has_vacancy: bool) {
        self.vacancy.set(has_vacancy.into());
    }

    /// Returns whether this member leads a full cluster that admits a host in place of a silent voter.
    pub fn has_vacancy(&self) -> bool {
        self.vacancy.get() > 0
    }

    /// Returns the age of the oldest WAL write that is not on disk yet, or zero if there is none.
    /// `now` is the time elapsed since [`AppliedState::origin`](super::AppliedState::origin).
    pub fn unsynced(&self, now: Duration) -> Duration {
        match self.unsynced_since.get().checked_sub(1) {
            Some(since) => now.saturating_sub(Duration::from_nanos(since)),
            None => Duration::ZERO,
        }
    }
}

/// Encodes an optional time for an atomic integer: nanoseconds plus one, or 0 for `None`.
fn encode_time(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| {
        u64::try_from(time.as_nanos()).unwrap_or(u64::MAX - 1) + 1
    })
}

/// A rate limiter that allows one log line per second, and counts the suppressed lines.
#[derive(Default)]
pub(super) struct LineLimit {
    last: Option<Duration>,
    suppressed: u64,
}

impl LineLimit {
    /// Decides whether a line may be logged at `now`. If so, returns the number of lines suppressed
    /// since the last logged line.
    pub(super) fn allow(&mut self, now: Duration) -> Option<u64> {
        if self
            .last
            .is_some_and(|last| now.saturating_sub(last) < LINE_PERIOD)
        {
            self.suppressed += 1;
            return None;
        }

        self.last = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_in_each_second() {
        let mut limit = LineLimit::default();
        let ms = Duration::from_millis(1);
        assert_eq!(limit.allow(ms), Some(0));
        assert_eq!(limit.allow(500 * ms), None);
        assert_eq!(limit.allow(1000 * ms), None);
        assert_eq!(limit.allow(1001 * ms), Some(2));
    }

    #[test]
    fn a_write_ages_until_it_is_on_disk() {
        let metrics = Metrics::default();
        let second = Duration::from_secs(1);
        assert_eq!(metrics.unsynced(second), Duration::ZERO);
        metrics.set_unsynced_since(Some(Duration::ZERO));
        assert_eq!(metrics.unsynced(3 * second), 3 * second);
        metrics.set_unsynced_since(None);
        assert_eq!(metrics.unsynced(4 * second), Duration::ZERO);
    }
}
