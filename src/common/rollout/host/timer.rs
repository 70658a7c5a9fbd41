//! Retry timers for the rollout state machine.

use std::time::{Duration, Instant};

use oxetcd_base::util::backoff::Backoff;

const DELAY_MAX: Duration = Duration::from_secs(60);

const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), DELAY_MAX);

/// A retry timer with exponential backoff.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RetryTimer {
    pub(super) at: Option<Instant>,
    pub(super) failures: u32,
}

impl RetryTimer {
    /// Returns whether the timer has expired. If it has not, sets `wake` to the timer's deadline,
    /// unless `wake` is already earlier.
    pub(super) fn is_due(self, now: Instant, wake: &mut Option<Instant>) -> bool {
        let pending = self.at.filter(|at| *at > now);
        *wake = pending.into_iter().chain(*wake).min();
        pending.is_none()
    }

    pub(super) fn next_delay(self) -> Duration {
        RETRIES.delay_after(self.failures)
    }

    pub(super) fn back_off(&mut self, now: Instant) {
        self.at = Some(now + self.next_delay());
        self.failures = self.failures.saturating_add(1);
    }

    /// Replaces the delay after the latest failure by that of a backoff which begins with `first`.
    pub(super) fn prolong(&mut self, first: Duration, now: Instant) {
        let earlier = self.failures.saturating_sub(1);
        self.at = Some(now + Backoff::new(first, DELAY_MAX).delay_after(earlier));
    }

    pub(super) fn until(at: Instant) -> Self {
        Self {
            at: Some(at),
            failures: 0,
        }
    }
}
