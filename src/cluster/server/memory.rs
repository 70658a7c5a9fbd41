//! Returns freed memory to the system.

use std::ffi::c_long;
use std::thread;
use std::time::Duration;

use mimalloc::sys::mi_option_purge_delay;
use tracing::warn;

/// The interval at which memory is returned.
const INTERVAL: Duration = Duration::from_secs(10);

/// The allocator's default time for which it keeps freed memory for reuse, in milliseconds.
const PURGE_DELAY_MS: c_long = 1000;

/// Makes the allocator return freed memory at once, until [`end_start`]. A start moves the log's entries
/// into the store, and the allocator does not reuse their memory for that, so it would hold the data twice.
pub(crate) fn begin_start() {
    mimalloc::option_set(mi_option_purge_delay, 0);
}

/// Lets the allocator keep freed memory for a while, which spares requests most page faults.
pub(crate) fn end_start() {
    mimalloc::option_set(mi_option_purge_delay, PURGE_DELAY_MS);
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
