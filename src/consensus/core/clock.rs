//! This member's estimate of the cluster clock.
//!
//! Monotonic time is passed in as a [`Duration`] since a fixed moment of this process; only differences
//! matter.

use std::time::Duration;

use crate::store::ClusterTime;

/// Limit on the correction of a clock that is ahead of the leader's: it is set back by at most the elapsed time divided by
/// this number. That rate is well above the drift between two hardware clocks.
const BACK_PART: u32 = 1_000;

/// A reading of the cluster's clock that advances with this member's monotonic time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    reading: ClusterTime,
    taken: Duration,
    /// The term of the leader that this clock follows.
    term: u64,
}

impl Clock {
    /// Creates a clock that reads `reading` at the time `now`.
    pub fn new(reading: ClusterTime, now: Duration) -> Self {
        Self {
            reading,
            taken: now,
            term: 0,
        }
    }

    /// Returns the reading at the time `now`.
    pub fn read(&self, now: Duration) -> ClusterTime {
        self.reading.plus(now.saturating_sub(self.taken))
    }

    /// Advances the clock to `stamp`, the timestamp of an applied entry. Never sets the clock back.
    pub fn advance_to(&mut self, stamp: ClusterTime, now: Duration) {
        if stamp > self.read(now) {
            self.reading = stamp;
            self.taken = now;
        }
    }

    /// Adjusts this clock to `reading`, a timestamp from a heartbeat or entry of the leader of `term`.
    ///
    /// A new leader's reading is adopted even if it is behind, which can happen after a restart. That leader bases its
    /// deadlines on the reading, so a later leader with a clock ahead of it would expire them early. Within one term, a
    /// reading that is behind usually comes from a delayed message, so the clock is set back only enough to correct drift.
    pub fn follow(&mut self, term: u64, reading: ClusterTime, now: Duration) {
        if term < self.term {
            return;
        }

        let mut reading = reading;
        if term == self.term {
            let back = now.saturating_sub(self.taken) / BACK_PART;
            let back = u64::try_from(back.as_nanos()).unwrap_or(u64::MAX);
            let least = self.read(now).as_nanos().saturating_sub(back);
            reading = reading.max(ClusterTime::from_nanos(least));
        }

        *self = Self {
            reading,
            taken: now,
            term,
        };
    }

    /// Records that this member leads in `term`, so that readings of earlier leaders are ignored.
    pub fn lead(&mut self, term: u64) {
        self.term = term;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn advances_with_monotonic_time() {
        let clock = Clock::new(ClusterTime::from_nanos(5), 10 * SECOND);
        assert_eq!(
            clock.read(12 * SECOND),
            ClusterTime::from_nanos(2_000_000_005)
        );
        assert_eq!(
            clock.read(9 * SECOND),
            ClusterTime::from_nanos(5),
            "a time before it was taken"
        );
    }

    #[test]
    fn an_entry_only_advances_it() {
        let mut clock = Clock::new(ClusterTime::from_nanos(100), SECOND);
        clock.advance_to(ClusterTime::from_nanos(50), SECOND);
        assert_eq!(clock.read(SECOND), ClusterTime::from_nanos(100));
        clock.advance_to(ClusterTime::from_nanos(150), SECOND);
        assert_eq!(clock.read(SECOND), ClusterTime::from_nanos(150));
    }

    #[test]
    fn a_new_leader_sets_it() {
        let mut clock = Clock::new(ClusterTime::from_nanos(100), SECOND);
        clock.follow(2, ClusterTime::from_nanos(90), SECOND);
        assert_eq!(clock.read(SECOND), ClusterTime::from_nanos(90));
        clock.follow(2, ClusterTime::from_nanos(95), SECOND);
        assert_eq!(clock.read(SECOND), ClusterTime::from_nanos(95));
        clock.follow(1, ClusterTime::from_nanos(300), SECOND);
        assert_eq!(
            clock.read(SECOND),
            ClusterTime::from_nanos(95),
            "the reading of an earlier leader"
        );
    }

    #[test]
    fn a_late_reading_hardly_sets_it_back() {
        let late = ClusterTime::from_nanos(5_000_000_000);
        let mut clock = Clock::new(ClusterTime::ZERO, SECOND);
        clock.follow(2, late, SECOND);
        clock.follow(2, late, 2 * SECOND);
        assert_eq!(
            clock.read(2 * SECOND),
            ClusterTime::from_nanos(5_999_000_000)
        );
    }
}
