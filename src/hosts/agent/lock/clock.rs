//! A clock for lock deadlines. Unlike `Instant` and tokio's timers, it keeps running while the host
//! is suspended, because the lock's TTL keeps running in the cluster.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The maximum length of one sleep in `sleep_until`. Tokio's timers stop while the host is
/// suspended, so one long sleep could end far past the deadline.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the time since boot, including any time for which the host was suspended.
pub fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

pub async fn sleep_until(deadline: Duration) {
    while let Some(left) = deadline.checked_sub(now()) {
        tokio::time::sleep(left.min(POLL_INTERVAL)).await;
    }
}

/// Returns the output of `future`, or `None` if it takes longer than `limit`. Unlike with tokio's
/// timeout, time for which the host is suspended counts too.
pub async fn timeout<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        () = sleep_until(now() + limit) => None,
        output = future => Some(output),
    }
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::process::Command;

    /// Runs itself again in a time namespace, whose clocks are those of a host that was suspended for decades.
    #[test]
    #[ignore = "needs root, for a time namespace"]
    fn suspended_time_counts() {
        const SECONDS: u64 = 1_000_000_000;
        if env::var_os("SUSPENDED").is_some() {
            assert!(super::now().as_secs() >= SECONDS);
            return;
        }
        let output = Command::new("unshare")
            .args(["--time", "--fork", &format!("--boottime={SECONDS}")])
            .arg(env::current_exe().expect("the test program"))
            .args(["--ignored", "suspended_time_counts"])
            .env("SUSPENDED", "1")
            .output()
            .expect("unshare runs");
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
            "{output:?}"
        );
    }
}
