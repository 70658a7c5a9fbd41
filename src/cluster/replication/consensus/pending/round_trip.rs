//! Estimates the network round-trip time, to decide how long reads and writes should wait to be
//! batched.
//!
//! If latency is high because of disk or CPU load, waiting for larger batches saves work. If it is
//! high because of a slow network, waiting only adds delay.
//!
//! The estimate is the time of the fastest recent read-index query, because these queries reach a
//! quorum without touching a disk.

use std::time::Duration;

/// Length of a sampling window. The round-trip estimate is the fastest sample in the current and
/// the previous window.
const WINDOW: Duration = Duration::from_millis(500);

/// The threshold for detecting overload. If a read or write takes longer than this many network
/// round trips, disks or CPUs are assumed to be the bottleneck.
const SATURATED_ROUND_TRIPS: u32 = 4;

/// Maximum time for which new log entries or reads wait to be batched while the previous batch is
/// in flight.
pub(crate) const HOLD_MAX: Duration = Duration::from_millis(10);

/// The shortest round-trip time that was recently measured between this member and a quorum.
#[derive(Clone, Copy, Default)]
pub(crate) struct RoundTrip {
    window_start: Duration,
    current: Option<Duration>,
    previous: Option<Duration>,
}

impl RoundTrip {
    /// Records the latency of a read-index query.
    pub(crate) fn record(&mut self, sample: Duration, now: Duration) {
        let age = now.saturating_sub(self.window_start);
        if age >= WINDOW {
            self.previous = self.current.take().filter(|_| age < 2 * WINDOW);
            self.window_start = now;
        }
        self.current = Some(self.current.map_or(sample, |least| least.min(sample)));
    }

    /// Returns whether `latency` far exceeds the network round trip, which means that disks or CPUs
    /// are the bottleneck.
    pub(crate) fn is_saturated(&self, latency: Duration) -> bool {
        self.minimum()
            .is_some_and(|least| latency > least * SATURATED_ROUND_TRIPS)
    }

    /// Returns how long new log entries or reads may wait to form a larger batch while the previous
    /// batch is in flight. `latency` is the most recent response time.
    pub(crate) fn hold(&self, latency: Duration) -> Duration {
        if self.is_saturated(latency) {
            return HOLD_MAX;
        }
        let processing = latency.saturating_sub(self.minimum().unwrap_or(latency));
        (processing / 4).min(HOLD_MAX)
    }

    fn minimum(&self) -> Option<Duration> {
        self.current.into_iter().chain(self.previous).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn load_holds_a_batch_back_and_distance_does_not() {
        let mut round_trip = RoundTrip::default();
        assert_eq!(round_trip.hold(50 * MS), Duration::ZERO);
        round_trip.record(MS, MS);
        round_trip.record(50 * MS, WINDOW);
        assert_eq!(round_trip.hold(50 * MS), HOLD_MAX);
        round_trip.record(50 * MS, 2 * WINDOW);
        assert_eq!(round_trip.hold(50 * MS), Duration::ZERO);
    }
}
