//! Periodic timers that expire together, so that an idle host wakes up once for all of them.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};

/// An instant, and the reading of this host's tick clock at that instant. The system time is read
/// only once, so a step of it neither delays nor repeats a tick.
static ORIGIN: LazyLock<(Instant, Duration)> = LazyLock::new(|| {
    let offset = read_host_offset();
    let system_time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    (Instant::now(), system_time + offset)
});

/// Returns an offset that the processes of a host share, so that its daemon serves their periodic
/// requests in one wakeup. It differs between hosts, so that a fleet does not act in step.
fn read_host_offset() -> Duration {
    let millis = match std::fs::read("/etc/machine-id") {
        Ok(id) if !id.is_empty() => crc32c::crc32c(&id).into(),
        Ok(_) | Err(_) => RandomState::new().hash_one(0),
    };
    Duration::from_millis(millis)
}

/// Returns the reading of this host's tick clock. A period ends whenever the reading is a multiple of it.
pub fn read_tick_clock() -> Duration {
    let (origin, reading) = *ORIGIN;
    reading + (Instant::now() - origin)
}

/// Returns the end of the current period, which is at most `period` from now.
pub fn next_tick(period: Duration) -> Instant {
    let (origin, reading) = *ORIGIN;
    let now = Instant::now();
    let elapsed_nanos = (reading + (now - origin)).as_nanos() % period.as_nanos();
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
