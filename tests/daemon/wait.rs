//! Waiting for an event.

use std::time::{Duration, Instant};

/// The limit of every wait. It is generous, because it only bounds a failure.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The first and the longest pause between two polls. Frequent polls take CPU time from the process that is awaited.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Polls a condition, and returns whether it held within [`TIMEOUT`].
#[must_use]
pub fn eventually(mut holds: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    while !holds() {
        if started.elapsed() > TIMEOUT {
            return false;
        }
        std::thread::sleep((started.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX));
    }
    true
}

/// Waits until a condition holds. Panics with `shown` after [`TIMEOUT`].
#[track_caller]
pub fn wait(holds: impl FnMut() -> bool, shown: impl Fn() -> String) {
    assert!(eventually(holds), "it did not get there: {}", shown());
}
