//! This member's estimate of the cluster clock, the leader-driven time against which TTLs expire.
//!
//! Monotonic time is passed in as a [`Duration`] since a fixed moment of this process; only
//! differences matter.

use std::time::Duration;

use oxetcd_store::ClusterTime;

/// The divisor that limits how fast a follower's clock is set back to match the leader's within a
/// term. It allows 1 ms per elapsed second, well above the drift between two hardware clocks.
const SETBACK_DIVISOR: u32 = 1_000;

/// This member's estimate of the cluster clock: a past reading, plus the local monotonic time that
/// has elapsed since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    reading: ClusterTime,
    taken: Duration,
    /// The Raft term of the leader with which this clock was last synchronized, or 0 before the
    /// first synchronization.
    term: u64,
}

impl Clock {
    /// Creates a clock that shows the cluster time `reading` at the local time `now`.
    pub fn new(reading: ClusterTime, now: Duration) -> Self {
        Self {
            reading,
            taken: now,
            term: 0,
        }
    }

    /// Returns the cluster time that corresponds to the local time `now`.
    pub fn read(&self, now: Duration) -> ClusterTime {
        self.reading.plus(now.saturating_sub(self.taken))
    }

    /// Advances the clock to `stamp`, the timestamp of an applied entry. Never sets the clock back.
    pub(crate) fn advance_to(&mut self, stamp: ClusterTime, now: Duration) {
        if stamp > self.read(now) {
            self.reading = stamp;
            self.taken = now;
        }
    }

    /// Adjusts this clock to `reading`, a timestamp sent by the leader of `term`. This can set the
    /// clock back.
    pub fn follow(&mut self, term: u64, reading: ClusterTime, now: Duration) {
        if term < self.term {
            return;
        }

        // In a new term, adopt the leader's time as it is. A clock that stayed ahead, as it can be
        // after a restart, would expire keys early if this member became leader.
        let mut reading = reading;
        if term == self.term {
            // Within a term, an old `reading` usually just means a delayed message. Set the clock
            // back only enough to correct drift.
            let back = now.saturating_sub(self.taken) / SETBACK_DIVISOR;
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

    /// Records that this member is the leader in `term`, so that timestamps from earlier leaders
    /// are ignored.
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
