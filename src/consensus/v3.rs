//! The way of v3 writes to the driver, and of their results back.
//!
//! They have a queue of their own, since [`Request`](super::input::Request) and [`Written`](super::Written) are public and
//! cannot grow.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};

use super::answer::Refused;
use crate::store::mvcc::{Error, Reply, Revision, WatchIndex};

/// A v3 command that waits to be committed.
pub struct V3Write {
    /// The [encoded](crate::store::mvcc::encode) command.
    pub command: Bytes,
    /// Receives the result once the command is applied here.
    pub answer: oneshot::Sender<Result<V3Written, Refused>>,
    /// Held until the write is answered, which bounds the queue.
    pub permit: OwnedSemaphorePermit,
}

/// A v3 write in the driver's queue.
pub(super) struct QueuedWrite {
    pub(super) write: V3Write,
    /// With it, a write that may be applied outlasts its timeout, which is reported here, and still gets its result.
    pub(super) overdue: Option<mpsc::Sender<Refused>>,
}

/// A v3 command that was committed and applied at this member.
#[derive(Debug)]
pub struct V3Written {
    /// The store's result.
    pub result: Result<Reply, Error>,
    /// The revision right after it.
    pub revision: Revision,
    /// This member's term.
    pub term: u64,
}

/// A guard for work that has to commit something before the member stops.
pub(crate) type StopDelay = watch::Receiver<()>;

/// The handle's side: the queue, and the watches that the driver wakes.
pub(super) struct V3Link {
    pub(super) writes: mpsc::UnboundedSender<QueuedWrite>,
    pub(super) watches: Arc<WatchIndex>,
    /// The id of the member that a client wants to lead, until the driver takes it; otherwise 0.
    pub(super) transferee: Arc<AtomicU64>,
    /// Has a receiver for each [`StopDelay`].
    pub(super) stop_delays: watch::Sender<()>,
}
