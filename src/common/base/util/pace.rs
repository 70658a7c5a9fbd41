//! A rate limit that delays only sustained activity.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The number of actions that may follow each other without a pause. The start and the end of a
/// change, and of its undo, fit into one burst.
const BURST: u32 = 6;

/// A token bucket. A single change passes at once, and a flood shares one action per interval.
#[derive(Debug, Default)]
pub struct Pace {
    /// The time at which the bucket is full again. It is `None` before the first action.
    full_at: Option<Instant>,
}

impl Pace {
    /// Counts an action, and waits until the next one may begin.
    pub async fn pause(&mut self, interval: Duration) {
        let now = Instant::now();
        let delay = self.take(interval, now);

        // Skip the timer if there is no delay, because it would round that up to a millisecond.
        if !delay.is_zero() {
            sleep_until(now + delay).await;
        }
    }

    /// Counts an action, and returns the delay before the next one.
    fn take(&mut self, interval: Duration, now: Instant) -> Duration {
        let full_at = self.full_at.map_or(now, |time| time.max(now)) + interval;
        self.full_at = Some(full_at);
        (full_at - now).saturating_sub(interval * (BURST - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_paced_after_its_first_actions_and_a_rest_restores_them() {
        let interval = Duration::from_millis(100);
        let mut pace = Pace::default();
        let mut now = Instant::now();

        for _ in 0..2 {
            let mut delays = Vec::new();
            for _ in 0..8 {
                let delay = pace.take(interval, now);
                delays.push(delay.as_millis());
                now += delay;
            }
            assert_eq!(delays, [0, 0, 0, 0, 0, 100, 100, 100]);
            now += Duration::from_secs(1);
        }
    }
}
