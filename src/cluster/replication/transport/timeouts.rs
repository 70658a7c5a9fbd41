//! Timeouts of exchanges with peers, which grow with the configured election timeout.
//!
//! The setting describes the network of this host, so it is one for the process. It also applies while there is no member:
//! when the host joins, or is a standby.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::consensus::settings::scale_timeout;

static ELECTION_TIMEOUT_MS: AtomicU64 = AtomicU64::new(0);

#[cfg(test)]
thread_local! {
    static IS_SUSPENDED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Sets the election timeout. With several servers in a process, the longest one counts.
pub fn configure(election_timeout: Duration) {
    let millis = u64::try_from(election_timeout.as_millis()).unwrap_or(u64::MAX);
    ELECTION_TIMEOUT_MS.fetch_max(millis, Ordering::Relaxed);
}

/// Returns `base`, [scaled](scale_timeout) by the election timeout.
pub fn scaled(base: Duration) -> Duration {
    #[cfg(test)]
    if IS_SUSPENDED.get() {
        return Duration::from_secs(3600);
    }

    let millis = ELECTION_TIMEOUT_MS.load(Ordering::Relaxed);
    scale_timeout(base, Duration::from_millis(millis))
}

/// Keeps these timeouts from expiring on this thread, which runs all tasks of a `#[tokio::test]`.
///
/// Then load breaks no link, and a link that closes was not just idle.
#[cfg(test)]
pub(super) fn suspend() {
    IS_SUSPENDED.set(true);
}
