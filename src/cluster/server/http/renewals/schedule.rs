//! The times at which the announcers of a host renew their keys.
//!
//! All renewals fall on multiples of the host's shortest period. A key with a longer period takes the last multiple that is
//! not too late for it, so it needs no entry of its own.

use std::time::Duration;

/// The schedule of one host. Its times are readings of the host's tick clock, whose origin spreads the hosts.
/// Health checks follow the same clock, so an announcer wakes up once for both.
#[derive(Default)]
pub(super) struct RenewalSchedule {
    shortest_period: Duration,
    /// The time at which the key with that period expires, unless it is renewed.
    valid_until: Duration,
}

impl RenewalSchedule {
    /// Returns the time of the next renewal of a key that was renewed at `now`. It is at most a third of the TTL later.
    pub(super) fn plan(&mut self, now: Duration, ttl_seconds: u32) -> Duration {
        let ttl = Duration::from_secs(ttl_seconds.max(1).into());
        let period = ttl / 3;
        if period <= self.shortest_period || now >= self.valid_until {
            self.shortest_period = period;
            self.valid_until = now + ttl;
        }

        let latest = now + period;
        let excess_nanos = latest.as_nanos() % self.shortest_period.as_nanos();
        latest - Duration::from_nanos(u64::try_from(excess_nanos).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_time(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn renewals_fall_on_the_ticks_of_a_check_with_the_default_interval() {
        let interval = Duration::from_secs(10) / 3;
        let tick = interval * 500_000_000;
        let next = RenewalSchedule::default().plan(tick + to_time(2), 10);
        assert_eq!(next, tick + interval);
    }

    #[test]
    fn announcers_that_start_at_different_times_meet() {
        let mut schedule = RenewalSchedule::default();
        for now in [10_000, 10_003, 14_500, 19_999] {
            assert_eq!(schedule.plan(to_time(now), 30), to_time(20_000));
        }
    }

    #[test]
    fn a_longer_ttl_follows_the_shortest_until_that_key_has_expired() {
        let mut schedule = RenewalSchedule::default();
        assert_eq!(schedule.plan(to_time(3_001), 9), to_time(6_000));
        assert_eq!(schedule.plan(to_time(3_002), 30), to_time(12_000));
        assert_eq!(schedule.plan(to_time(12_002), 30), to_time(20_000));
    }
}
