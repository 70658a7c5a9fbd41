//! The times at which the announcers of a host renew their keys.
//!
//! All renewals fall on multiples of the host's shortest period. A key with a longer period takes the last multiple that is
//! not too late for it, so it needs no entry of its own.

/// The schedule of one host. Its times are milliseconds on a clock with a random origin, which spreads the hosts.
#[derive(Default)]
pub(super) struct RenewalSchedule {
    shortest_period: u64,
    /// The time at which the key with that period expires, unless it is renewed.
    valid_until: u64,
}

impl RenewalSchedule {
    /// Returns the time of the next renewal of a key that was renewed at `now`. It is at most a third of the TTL later.
    pub(super) fn plan(&mut self, now: u64, ttl_seconds: u32) -> u64 {
        let ttl = u64::from(ttl_seconds.max(1)) * 1000;
        let period = ttl / 3;
        if period <= self.shortest_period || now >= self.valid_until {
            self.shortest_period = period;
            self.valid_until = now + ttl;
        }

        let latest = now + period;
        latest - latest % self.shortest_period
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcers_that_start_at_different_times_meet() {
        let mut schedule = RenewalSchedule::default();
        for now in [10_000, 10_003, 14_500, 19_999] {
            assert_eq!(schedule.plan(now, 30), 20_000);
        }
    }

    #[test]
    fn a_longer_ttl_follows_the_shortest_until_that_key_has_expired() {
        let mut schedule = RenewalSchedule::default();
        assert_eq!(schedule.plan(3_001, 9), 6_000);
        assert_eq!(schedule.plan(3_002, 30), 12_000);
        assert_eq!(schedule.plan(12_002, 30), 20_000);
    }
}
