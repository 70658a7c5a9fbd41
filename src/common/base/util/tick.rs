//! Periodic timers that expire together, so that an idle process wakes up once for all of them.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};

/// The origin of all periods. It differs between processes, so the hosts of a fleet do not act in step.
static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns the end of the current period, which is at most `period` from now.
pub fn next_tick(period: Duration) -> Instant {
    let origin = *ORIGIN;
    let now = Instant::now();
    let elapsed_nanos = (now - origin).as_nanos() % period.as_nanos();
    now + period - Duration::from_nanos(u64::try_from(elapsed_nanos).unwrap_or(0))
}

/// Sleeps until the end of the current period.
pub async fn wait_for_tick(period: Duration) {
    sleep_until(next_tick(period)).await;
}

/// Returns a timer that expires at the end of each period.
pub fn aligned_interval(period: Duration) -> Interval {
    let mut interval = interval_at(next_tick(period), period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}
