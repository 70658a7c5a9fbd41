//! Retry timers for the rollout state machine.

use std::time::{Duration, Instant};

use oxetcd_base::util::backoff::Backoff;

const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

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

    pub(super) fn until(at: Instant) -> Self {
        Self {
            at: Some(at),
            failures: 0,
        }
    }
}
