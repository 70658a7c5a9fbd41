//! Errors from starting and running the consensus driver.

use std::io;

use crate::wal::StorageError;

/// A failure to initialize Raft or to spawn the WAL thread. Failures after startup are reported as
/// `DriverError`.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The raft crate refused the settings or the recovered state.
    #[error("cannot start raft: {0}")]
    Raft(#[source] raft::Error),
    /// The operating system refused to start the thread that writes the WAL.
    #[error("cannot start a thread: {0}")]
    Thread(#[source] io::Error),
}

/// A failure that has stopped the Raft driver's event loop.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// A write or sync of the write-ahead log failed, or a snapshot that was just written could not be read back.
    #[error(transparent)]
    Disk(StorageError),
    /// The driver's timerfd could not be created or armed.
    #[error("cannot use a timer: {0}")]
    Timer(#[source] io::Error),
    /// The consensus driver hit a bug. The panic message has already been printed.
    #[error("the driver panicked")]
    Panicked,
}
