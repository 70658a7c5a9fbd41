//! Accepting connections, no more than may be open at once.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tracing::warn;

use oxetcd_system::limits::raise_open_files;

use crate::http::Endpoint;

/// Pause before the next accept when one failed, for example because no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Calls `accept` for the next connection whenever fewer than `connections_max` are open, and `start` for each, with the
/// current value of `endpoints` and a permit to be dropped at its end. When the sender of `endpoints` is dropped, `accept`
/// is too, and the function returns when the last connection has ended.
pub(crate) async fn accept_all<T>(
    connections_max: u32,
    mut endpoints: watch::Receiver<Endpoint>,
    accept: impl AsyncFn() -> io::Result<T>,
    start: impl Fn(T, Endpoint, OwnedSemaphorePermit),
) {
    let permits = Arc::new(Semaphore::new(connections_max as usize));
    loop {
        let next = async {
            let permit = permits.clone().acquire_owned().await;
            (permit, accept().await)
        };
        let (permit, accepted) = tokio::select! {
            biased;
            _ = endpoints.wait_for(|_| false) => break,
            next = next => next,
        };
        let Ok(permit) = permit else { break };
        match accepted {
            Ok(accepted) => start(accepted, endpoints.borrow().clone(), permit),
            Err(error) => {
                warn!("cannot accept a connection: {error}");
                if error.raw_os_error() == Some(Errno::EMFILE as i32) {
                    // The limit was lowered since the start: the log needs descriptors too.
                    raise_open_files();
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(accept);
    // All permits are returned when the last connection has ended, within the grace period.
    let _ = permits.acquire_many(connections_max).await;
}
