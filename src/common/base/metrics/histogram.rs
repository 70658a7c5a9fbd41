//! Durations, counted by their length.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The upper bound of the first bucket, in nanoseconds; each further one is twice as long, up to 8.192 seconds.
const FIRST_NANOS: u64 = 62_500;

/// The number of buckets, the last of which has no upper bound.
const BUCKETS: usize = 19;

/// Counts durations; any thread may add one.
#[derive(Debug, Default)]
pub struct Histogram {
    counts: [AtomicU64; BUCKETS],
    nanos: AtomicU64,
}

/// The durations that were counted up to one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Distribution {
    counts: [u64; BUCKETS],
    sum: Duration,
}

impl Histogram {
    /// Count a duration.
    pub fn add(&self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.counts[bucket(nanos)].fetch_add(1, Ordering::Relaxed);
        self.nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// What was counted so far.
    pub fn read(&self) -> Distribution {
        Distribution {
            counts: self
                .counts
                .each_ref()
                .map(|count| count.load(Ordering::Relaxed)),
            sum: Duration::from_nanos(self.nanos.load(Ordering::Relaxed)),
        }
    }
}

impl Distribution {
    /// Returns the durations of both distributions.
    #[must_use]
    pub fn merged_with(self, other: Self) -> Self {
        Self {
            counts: std::array::from_fn(|bucket| self.counts[bucket] + other.counts[bucket]),
            sum: self.sum + other.sum,
        }
    }

    /// Count a duration.
    pub fn add(&mut self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.counts[bucket(nanos)] += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Their sum.
    pub fn sum(&self) -> Duration {
        self.sum
    }

    /// For each bucket its upper bound in seconds, and its count.
    pub(super) fn buckets(&self) -> [(f64, u64); BUCKETS] {
        let mut bound = Duration::from_nanos(FIRST_NANOS);
        let mut buckets = self.counts.map(|count| {
            let seconds = bound.as_secs_f64();
            bound *= 2;
            (seconds, count)
        });
        buckets[BUCKETS - 1].0 = f64::INFINITY;
        buckets
    }
}

/// The first bucket whose upper bound is not below `nanos`.
fn bucket(nanos: u64) -> usize {
    let steps = nanos.saturating_sub(1) / FIRST_NANOS;
    let doublings = steps.bit_width() as usize;
    doublings.min(BUCKETS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_is_in_the_first_bucket_that_holds_it() {
        let histogram = Histogram::default();
        let mut distribution = Distribution::default();
        for nanos in [
            0,
            1,
            62_500,
            62_501,
            1_000_000,
            1_000_001,
            8_192_000_000,
            u64::MAX / 4,
        ] {
            histogram.add(Duration::from_nanos(nanos));
            distribution.add(Duration::from_nanos(nanos));
            let at = bucket(nanos);
            let bounds = distribution
                .buckets()
                .map(|(bound, _)| (bound * 1e9).round());
            assert!(nanos as f64 <= bounds[at], "{nanos}");
            assert!(at == 0 || nanos as f64 > bounds[at - 1], "{nanos}");
        }
        assert_eq!(histogram.read(), distribution);
        assert_eq!(distribution.count(), 8);
        assert_eq!(distribution.buckets()[17], (8.192, 1));
        assert_eq!(distribution.buckets()[18].1, 1);
    }
}
