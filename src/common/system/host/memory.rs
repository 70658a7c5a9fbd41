//! Returning freed memory to the system.

use std::hint::black_box;
use std::thread;
use std::time::Duration;

use tracing::warn;

/// Interval at which memory is returned. The allocator keeps freed memory for at least a second, for reuse.
const INTERVAL: Duration = Duration::from_secs(10);

/// Spawns a thread that returns freed memory. The allocator does so only when it is used, and when a thread ends:
/// without this, a service that is idle after many connections would keep their memory.
pub fn spawn_purge_thread() {
    let spawned = thread::Builder::new().name("memory".to_owned()).spawn(|| {
        loop {
            thread::sleep(INTERVAL);
            // It must have used the allocator. If there can be no thread now, there may be one the next time.
            let short = thread::Builder::new().spawn(|| drop(black_box(Box::new(0_u8))));
            drop(short);
        }
    });
    if let Err(error) = spawned {
        warn!(%error, "freed memory is not returned while the service is idle");
    }
}
