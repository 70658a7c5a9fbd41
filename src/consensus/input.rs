//! Everything the driver receives: requests of this member, messages of peers, and reports of the disk, the
//! transport and the jobs it started.
//!
//! The types of this file name neither the driver nor the handle, so both can use them.

use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use super::change::ClusterChange;
use super::message::Message;
use super::response::{Position, Refused, Responder};
use crate::cluster::{MemberId, Refusal};
use crate::store::{self, Event, Interest, Path, Store};
use crate::wal::{SnapshotMeta, StorageError};

pub use crate::compat::driver::{Input, Inputs, Request};

/// The sending side of the driver's queue.
///
/// The queue itself is unbounded; each kind of input is bounded where it is made: writes and messages hold a permit, a
/// connection waits for the response to its barrier or watch, a leadership transfer is repeated at an interval until its
/// timeout, and reports follow work that the driver ordered.
pub(crate) type InputSender = mpsc::UnboundedSender<DriverInput>;

/// One input of the driver.
pub(crate) enum DriverInput {
    /// Requests of clients of this member.
    Requests(Vec<DriverRequest>),
    /// A message of another member. The permit belongs to its connection and is released once the message
    /// is handled.
    Message(Message, Option<OwnedSemaphorePermit>),
    /// A snapshot from the leader: its message, and the store decoded from it. Its file is durable here.
    Snapshot(Message, Box<Store>),
    /// All WAL writes up to this number are on disk.
    Persisted(u64),
    /// Whether the kernel shows that requests to this member's disk are not completed.
    DiskStuck(bool),
    /// Number of bytes of entries that can still be written to the log because the disk is full; none if it is not.
    LogSpace(Option<u64>),
    /// A WAL write or sync failed, or a snapshot that was just written cannot be read. The member must not acknowledge
    /// anything from now on.
    DiskFailed(StorageError),
    /// The snapshot with this metadata is durable and has this size in bytes; without a size, writing it
    /// failed.
    SnapshotWritten(SnapshotMeta, Option<u64>),
    /// A message to this member could not be delivered.
    Unreachable(MemberId),
    /// A snapshot sent to this member is durable there (true), or the transfer failed (false).
    SnapshotSent(MemberId, bool),
    /// The file of this member's snapshot at this index is damaged.
    SnapshotDamaged(u64),
    /// This member reported its peer URL.
    AddressChanged(MemberId, String),
    /// A health check. The sender waits for the response, so few are under way at a time.
    Health(oneshot::Sender<DriverHealth>),
    /// A peer has it on disk that this member was removed from the cluster. It proved that it is that peer.
    Removed(MemberId),
    /// This peer reports that the cluster is served by another process with this member's key; with a description of both.
    IsCopy(MemberId, String),
    /// Transfer leadership to another member, if this member leads and another can take over.
    TransferLeadership,
    /// Stop the driver.
    Stop,
}

/// A request of a client of this member.
pub(crate) enum DriverRequest {
    /// Commit and apply a command.
    Write(Write),
    /// Respond once everything that is committed now is applied here.
    Barrier(oneshot::Sender<Result<(), Refused>>),
    /// Start a watch.
    Watch {
        /// The event filter.
        interest: Interest,
        /// Whether the watch continues after its first event.
        stream: bool,
        /// The first index to look at; none for the next event.
        since: Option<u64>,
        /// Receives the started watch.
        response: oneshot::Sender<StartedWatch>,
    },
    /// Continue work on live watches.
    WatchTask(WatchTask),
    /// Replace the applied entries of the log by a snapshot, and respond whether it could be written.
    Snapshot(oneshot::Sender<bool>),
    /// Transfer leadership to this member: any voter if this member leads, otherwise only this member itself.
    TransferLeadership(MemberId),
    /// Change the membership. Only the leader accepts it.
    Change {
        change: ClusterChange,
        /// Receives the response once the change is applied here.
        response: oneshot::Sender<Result<(), Refusal>>,
    },
}

/// A command to commit, of any API version.
pub(crate) struct Write {
    /// The encoded command.
    pub(super) command: Bytes,
    /// Receives the result once the command is applied here.
    pub(super) responder: Responder,
    /// Held until the write has its response, which bounds the queue.
    #[expect(dead_code, reason = "it is only held")]
    pub(super) permit: OwnedSemaphorePermit,
    /// With it, a write that may be applied outlasts its timeout, which is reported here, and still gets its result.
    pub(super) overdue: Option<mpsc::Sender<Refused>>,
}

impl Write {
    /// Returns a write that is refused at its timeout.
    pub(crate) fn new(command: Bytes, responder: Responder, permit: OwnedSemaphorePermit) -> Self {
        Self {
            command,
            responder,
            permit,
            overdue: None,
        }
    }
}

/// Work on live watches that waits behind the other inputs.
pub(crate) enum WatchTask {
    /// Remove a watch that was dropped.
    Remove(WatcherId),
    /// Send an event to the next slice of its watchers.
    Deliver(Delivery),
}

/// Queues a [`WatchTask`] for the core; drops it after the driver has stopped.
pub(crate) type WatchTasks = Arc<dyn Fn(WatchTask) + Send + Sync + RefUnwindSafe>;

/// The lag of the driver. Any response shows that the driver is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriverHealth {
    /// The age of the oldest WAL write that is not on disk yet; zero if there is none.
    pub unsynced: Duration,
}

/// Identifies a live watch.
#[derive(Clone, Debug)]
pub struct WatcherId {
    /// Never reused during the life of the process.
    pub(super) number: u64,
    /// The key that it watches.
    pub(super) path: Path,
}

/// An event, and the long polls that end with it and do not have it yet.
pub struct Delivery {
    pub(super) event: Arc<Event>,
    pub(super) watchers: std::vec::IntoIter<mpsc::Sender<WatchNotice>>,
}

/// A watch that was started: the events it found in the history, and where later ones come from.
pub struct StartedWatch {
    /// The indices at the moment the watch started.
    pub position: Position,
    /// The matching events of the history since the requested index: for a stream all of them (up to a
    /// bound, see [`WatchRest::MoreHistory`]), otherwise the first. An error if the history no longer
    /// reaches back that far.
    pub past: Result<Vec<Arc<Event>>, store::Error>,
    /// The continuation of [`StartedWatch::past`].
    pub rest: WatchRest,
}

/// The continuation of a watch after its past events.
pub enum WatchRest {
    /// Nothing: the watch was for one event and has it, or it failed.
    Done,
    /// More events of the history: start another watch with this `since`.
    MoreHistory(u64),
    /// Events as they are applied.
    Live(LiveWatch),
}

/// A message from the driver to a live watch.
pub(crate) enum WatchNotice {
    /// A matching event.
    Event(Arc<Event>),
    /// The access rules changed. Sent only to a watch whose queue is empty.
    RulesChanged,
}

/// The live part of a watch. Dropping it ends the watch.
pub struct LiveWatch {
    id: WatcherId,
    /// Whether it continues after an event.
    stream: bool,
    /// Whether the driver has ended it.
    is_over: bool,
    events: mpsc::Receiver<WatchNotice>,
    tasks: WatchTasks,
    resume_at: u64,
}

impl LiveWatch {
    /// Creates a live watch that receives `events`, none of which is below index `resume_at`; only one without `stream`.
    pub(super) fn new(
        (id, stream): (WatcherId, bool),
        events: mpsc::Receiver<WatchNotice>,
        tasks: WatchTasks,
        resume_at: u64,
    ) -> Self {
        Self {
            id,
            stream,
            is_over: false,
            events,
            tasks,
            resume_at,
        }
    }

    /// Returns the next event. None when the watch lagged too far behind, the store was replaced by a snapshot, or
    /// the member stops; no event below [`LiveWatch::resume_at`] was missed.
    pub async fn next(&mut self) -> Option<Arc<Event>> {
        loop {
            if let WatchNotice::Event(event) = self.next_notice().await? {
                return Some(event);
            }
        }
    }

    /// Waits like [`LiveWatch::next`], but also returns when the access rules change.
    pub(crate) async fn next_notice(&mut self) -> Option<WatchNotice> {
        let notice = self.events.recv().await;
        match &notice {
            Some(WatchNotice::Event(event)) => {
                self.is_over = !self.stream;
                self.resume_at = event.index() + 1;
            }
            Some(WatchNotice::RulesChanged) => {}
            None => self.is_over = true,
        }
        notice
    }

    /// Returns the `since` with which another watch continues without missing or repeating an event.
    pub fn resume_at(&self) -> u64 {
        self.resume_at
    }
}

impl Drop for LiveWatch {
    fn drop(&mut self) {
        if !self.is_over {
            (self.tasks)(WatchTask::Remove(self.id.clone()));
        }
    }
}
