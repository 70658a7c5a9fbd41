//! Exponential backoff, without a clock.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// A delay that doubles after each failure, up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            failures: 0,
        }
    }

    /// Returns the delay after a failure that follows `earlier` others.
    pub fn delay_after(self, earlier: u32) -> Duration {
        self.first
            .saturating_mul(2_u32.saturating_pow(earlier))
            .min(self.max)
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay_after(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Starts again at the first delay.
    pub fn reset(&mut self) {
        self.failures = 0;
    }
}

/// Returns a random delay between half of `delay` and all of it, so that clients that failed together do not retry together.
pub fn jitter(delay: Duration) -> Duration {
    let [random, ..] = RandomState::new().hash_one(()).to_le_bytes();
    delay.saturating_sub(delay / 512 * u32::from(random))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_spreads_over_the_upper_half() {
        let delays = [(); 1000].map(|()| jitter(Duration::from_secs(1)).as_millis());
        assert!(delays.iter().all(|delay| (500..=1000).contains(delay)));
        assert!(delays.iter().any(|delay| *delay < 600));
        assert!(delays.iter().any(|delay| *delay > 900));
    }

    #[test]
    fn delays_double_up_to_the_limit() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!(
            [(); 5].map(|()| backoff.next_delay().as_secs()),
            [1, 2, 4, 5, 5]
        );
        assert_eq!(backoff.delay_after(u32::MAX).as_secs(), 5);
        backoff.reset();
        assert_eq!(backoff.next_delay().as_secs(), 1);
    }
}
