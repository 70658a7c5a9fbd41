//! Returns freed memory to the system.

use std::thread;
use std::time::Duration;

use tracing::warn;

/// The interval at which memory is returned.
const INTERVAL: Duration = Duration::from_secs(10);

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
