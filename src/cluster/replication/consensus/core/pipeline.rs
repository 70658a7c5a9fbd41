//! Decides when the leader proposes the next batch of log entries, and how many appends may be in
//! flight to a follower.

use std::collections::VecDeque;
use std::time::Duration;

use crate::consensus::pending::round_trip::{HOLD_MAX, RoundTrip};
use crate::consensus::settings::APPENDS_IN_FLIGHT_MIN;

/// Maximum number of in-flight appends to a follower that is not lagging.
const WINDOW_APPENDS: usize = 512;

/// Maximum bytes of unacknowledged appends to a follower. The raft crate limits only their number.
const WINDOW_BYTES: usize = 4 << 20;

/// The minimum number of Raft entries in a batch that counts as large. After a large batch, a busy
/// leader briefly delays the next batch to collect more writes.
const LINGER_ENTRIES: usize = 8;

/// The multiplier for how long a batch waits for more entries. The timeout is the commit latency
/// times this factor.
const LINGER_FACTOR: u32 = 3;

/// The shortest timeout for collecting more entries into a batch, however low the commit latency
/// is. A batch that fills up is proposed before the timeout.
const LINGER_MIN: Duration = Duration::from_millis(2);
/// Upper bound on the time for which a batch may wait for more entries.
const LINGER_MAX: Duration = Duration::from_millis(15);

/// The batches of log entries that this leader has recently proposed.
#[derive(Default)]
pub(super) struct Pipeline {
    /// The most recent batches, oldest first. A follower counts as lagging if it lacks entries from
    /// before these batches.
    ///
    /// Old batches are dropped to stay within `WINDOW_APPENDS` and `WINDOW_BYTES`, but the newest
    /// batch is always kept.
    batches: VecDeque<Batch>,
    bytes: usize,
    committed: u64,
    /// Time from proposal to commit of the last committed batch.
    latency: Duration,
}

/// Entries that were proposed together.
pub(super) struct Batch {
    pub(super) last_index: u64,
    pub(super) entries: usize,
    pub(super) bytes: usize,
    pub(super) proposed_at: Duration,
}

impl Pipeline {
    /// Adds `batch` to the list of recently proposed batches. Evicts the oldest batches if the list
    /// would exceed `WINDOW_BYTES` or `WINDOW_APPENDS`.
    pub(super) fn push(&mut self, batch: Batch) {
        self.bytes += batch.bytes;
        while (self.bytes > WINDOW_BYTES || self.batches.len() >= WINDOW_APPENDS)
            && let Some(oldest) = self.batches.pop_front()
        {
            self.bytes -= oldest.bytes;
        }
        self.batches.push_back(batch);
    }

    /// Records the commit index, and measures the latency of the most recently committed batch.
    pub(super) fn record_commit(&mut self, committed: u64, now: Duration) {
        let before = std::mem::replace(&mut self.committed, committed);
        if committed > before
            && let Some(batch) = self
                .batches
                .iter()
                .rfind(|batch| batch.last_index <= committed)
            && batch.last_index > before
        {
            self.latency = now.saturating_sub(batch.proposed_at);
        }
    }

    /// Returns whether a batch was proposed after `time`.
    pub(super) fn is_active_since(&self, time: Duration) -> bool {
        self.batches
            .back()
            .is_some_and(|batch| batch.proposed_at > time)
    }

    /// Returns the time until which to delay new entries for batching, or `None` to propose them
    /// now.
    ///
    /// `queued` is the number of waiting entries. `persisted` is the last index that the leader has
    /// synced to disk.
    pub(super) fn holds_until(
        &self,
        queued: usize,
        persisted: u64,
        round_trip: RoundTrip,
    ) -> Option<Duration> {
        let last = self.batches.back()?;
        // The clients that wrote a large batch are likely to write again. Expect more entries until
        // the queue is as large as that batch.
        let expects_more = last.entries >= LINGER_ENTRIES && queued < last.entries;

        let hold = if last.last_index <= self.committed {
            if !expects_more || !round_trip.is_saturated(self.latency) {
                return None;
            }
            (self.latency * LINGER_FACTOR).clamp(LINGER_MIN, LINGER_MAX)
        } else if last.last_index > persisted {
            HOLD_MAX
        } else {
            round_trip.hold(self.latency)
        };
        Some(last.proposed_at + hold)
    }

    /// Returns how many appends may be in flight to a follower that has replicated the log up to
    /// index `matched`.
    ///
    /// The limit is lower for a follower that is far behind. Its backlog fills every append to the
    /// maximum size, so a high limit would overflow the send queue.
    pub(super) fn window(&self, matched: u64) -> usize {
        let follows = |oldest: &Batch| matched + oldest.entries as u64 >= oldest.last_index;
        if self.bytes <= WINDOW_BYTES && self.batches.front().is_some_and(follows) {
            WINDOW_APPENDS
        } else {
            APPENDS_IN_FLIGHT_MIN
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn batch(last_index: u64, bytes: usize) -> Batch {
        Batch {
            last_index,
            entries: 30,
            bytes,
            proposed_at: Duration::ZERO,
        }
    }

    fn round_trip(time: Duration) -> RoundTrip {
        let mut round_trip = RoundTrip::default();
        round_trip.record(time, MS);
        round_trip
    }

    #[test]
    fn entries_wait_for_a_busy_disk_or_cpu_and_not_for_the_network() {
        let (near, far) = (round_trip(MS / 10), round_trip(3 * MS));
        let mut pipeline = Pipeline::default();
        pipeline.push(batch(30, 1));
        pipeline.record_commit(30, 3 * MS);
        assert_eq!(pipeline.holds_until(29, 30, near), Some(9 * MS));
        assert_eq!(pipeline.holds_until(30, 30, near), None);
        assert_eq!(pipeline.holds_until(29, 30, far), None);
        pipeline.push(batch(60, 1));
        assert_eq!(pipeline.holds_until(1, 30, far), Some(HOLD_MAX));
        assert_eq!(pipeline.holds_until(1, 60, far), Some(Duration::ZERO));
        assert_eq!(pipeline.holds_until(1, 60, near), Some(HOLD_MAX));
    }

    #[test]
    fn the_window_is_bounded_in_bytes() {
        let mut pipeline = Pipeline::default();
        for last_index in [30, 60, 90] {
            pipeline.push(batch(last_index, WINDOW_BYTES / 2));
        }
        assert_eq!(pipeline.window(30), WINDOW_APPENDS);
        assert_eq!(pipeline.window(29), APPENDS_IN_FLIGHT_MIN);
        pipeline.push(batch(120, WINDOW_BYTES + 1));
        assert_eq!(pipeline.window(90), APPENDS_IN_FLIGHT_MIN);
    }
}
