//! Threads with a runtime of their own.

use std::io;
use std::thread;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// A thread with a single-threaded runtime. Its tasks do not wait for those of other threads, and wake only this one.
/// Blocking work goes to `spawn_blocking`.
///
/// Dropping it ends the thread and its tasks.
pub struct RuntimeThread {
    runtime: Handle,
    /// Dropped with this.
    _running: oneshot::Sender<()>,
}

impl RuntimeThread {
    /// Start a thread with this name.
    ///
    /// # Errors
    ///
    /// The operating system refused to start a thread, or to open a file descriptor for its events.
    pub fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (running, ended) = oneshot::channel::<()>();
        thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                // Nothing is sent; dropping the sender ends it.
                let _ = runtime.block_on(ended);
                runtime.shutdown_background();
            })?;
        Ok(Self {
            runtime: handle,
            _running: running,
        })
    }

    /// The runtime of its tasks and sockets.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }
}
