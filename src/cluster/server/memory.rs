//! Returns freed memory to the system.

use std::ffi::c_long;
use std::thread;
use std::time::Duration;

use mimalloc::sys::mi_option_purge_delay;
use tracing::warn;

/// The interval at which memory is returned.
const INTERVAL: Duration = Duration::from_secs(10);

/// A guard that makes the allocator return freed memory at once.
///
/// A start moves the log's entries into the store, and the allocator does not reuse their memory for that, so
/// it would hold the data twice. Dropping the guard restores the delay, which spares requests most page faults.
pub(crate) struct ImmediatePurge {
    previous_delay_ms: c_long,
}

impl ImmediatePurge {
    pub(crate) fn begin() -> Self {
        let previous_delay_ms = mimalloc::option_get(mi_option_purge_delay);
        mimalloc::option_set(mi_option_purge_delay, 0);
        Self { previous_delay_ms }
    }
}

impl Drop for ImmediatePurge {
    fn drop(&mut self) {
        mimalloc::option_set(mi_option_purge_delay, self.previous_delay_ms);
    }
}

/// Spawns a thread that returns freed memory. By itself, the allocator does so only while it is used, so a
/// service that is idle after many connections would keep their memory.
pub(crate) fn spawn_purge_thread() {
    let spawned = thread::Builder::new().name("memory".to_owned()).spawn(|| {
        loop {
            thread::sleep(INTERVAL);
            // Force the purge, because an ordinary one visits only some of the arenas.
            mimalloc::collect(true);
        }
    });
    if let Err(error) = spawned {
        warn!(%error, "freed memory is not returned while the service is idle");
    }
}
