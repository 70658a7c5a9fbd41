//! Pacing of connections that begin a request at the same time.
//!
//! hyper allocates two buffers for each, which a watch needs only until its head is sent. Unpaced, a thread parses all
//! requests of a burst before it sends the first head. The buffers of all are then resident at once, and stay so until the
//! allocator [returns them](crate::memory).
//!
//! A head also waits for the driver, so a late driver holds further watches back. The wait of a linearizable watch for the
//! quorum does not: without a quorum, it would keep out the watches that need none.

use std::sync::Arc;

use tokio::sync::Semaphore;

/// Number of watches, and of other requests, that enter hyper in one turn of a thread, once it serves that many connections.
const TURN_CONNECTIONS: usize = 32;

/// Number of watches that may be starting on a thread before further ones wait to enter hyper.
const STARTING_WATCHES: usize = 2 * TURN_CONNECTIONS;

/// The queues before hyper.
struct Gate {
    watches: Semaphore,
    /// A permit lasts for one turn, so these wait for no other request. `/livez` must respond while the driver does not.
    others: Semaphore,
}

thread_local! {
    /// Has a reference for each connection that is in hyper, or waits to enter it.
    static GATE: Arc<Gate> = Arc::new(Gate {
        watches: Semaphore::new(TURN_CONNECTIONS),
        others: Semaphore::new(TURN_CONNECTIONS),
    });
    static STARTS: Arc<Semaphore> = Arc::new(Semaphore::new(STARTING_WATCHES));
}

/// Waits until a connection may enter hyper. Returns a guard to hold until it leaves.
pub(super) async fn enter(is_watch: bool) -> impl Send {
    let gate = GATE.with(Arc::clone);
    if Arc::strong_count(&gate) > TURN_CONNECTIONS {
        let _permit = if is_watch {
            let permit = gate.watches.acquire().await;
            drop(STARTS.with(Arc::clone).acquire().await);
            permit
        } else {
            gate.others.acquire().await
        };
        tokio::task::yield_now().await;
    }
    gate
}

/// Counts a watch as starting, until the returned guard is dropped.
pub(crate) fn note_watch_start() -> impl Send {
    STARTS.with(Arc::clone).try_acquire_owned()
}
