//! Pacing of connections that begin a request at the same time.
//!
//! hyper allocates two buffers for each, which a watch needs only until its head is sent. Unpaced, a thread parses all
//! requests of a burst before it sends the first head. The buffers of all are then resident at once, and stay so until the
//! allocator [returns them](crate::host::memory). A head also waits for the driver, so a late driver holds the burst back.
//! A watch that waits for a quorum first does not: without one, it would keep out the requests that need none.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// Number of connections that enter hyper in one turn of a thread, once it serves that many.
const TURN_CONNECTIONS: usize = 32;

/// Number of watches that may be starting on a thread before connections wait to enter hyper.
const STARTING_WATCHES: usize = 2 * TURN_CONNECTIONS;

thread_local! {
    /// Has a reference for each connection that is in hyper, or waits to enter it.
    static GATE: Arc<Semaphore> = Arc::new(Semaphore::new(TURN_CONNECTIONS));
    static STARTS: Arc<Semaphore> = Arc::new(Semaphore::new(STARTING_WATCHES));
}

/// Waits until a connection may enter hyper. Returns a guard to hold until it leaves. A permit lasts for one turn, so no
/// connection waits for another client, a quorum or the disk.
pub(super) async fn enter() -> impl Send {
    let gate = GATE.with(Arc::clone);
    if Arc::strong_count(&gate) > TURN_CONNECTIONS {
        let _permit = gate.acquire().await;
        drop(STARTS.with(Arc::clone).acquire().await);
        tokio::task::yield_now().await;
    }
    gate
}

/// Counts a watch as starting, until the returned guard is dropped.
pub(crate) fn note_watch_start() -> impl Send {
    STARTS.with(Arc::clone).try_acquire_owned()
}
