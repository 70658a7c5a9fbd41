//! The inputs of the consensus driver: this member's requests, messages from peers, and results
//! from the disk, the transport and background jobs.
//!
//! These types have their own module so that the driver and the handle can both import them without
//! a cycle.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use oxetcd_base::cluster::{MemberId, Refusal};
use oxetcd_store::{Event, Interest, Path, Store};

use super::change::ClusterChange;
use super::executor::ExecutedEntry;
use super::message::{LeaseRequest, LeaseResponse, Message};
use super::response::{Position, Refused, Responder};
use crate::wal::{SnapshotMeta, StorageError};

/// The sending side of the driver's input queue. The queue has no size limit, because each producer
/// is limited:
///
/// - Writes and peer messages each hold a semaphore permit.
/// - A connection that sends a linearizable read, a request about leases or a watch request waits
///   for the response.
/// - Leadership transfers are retried only at an interval, until they time out.
/// - I/O results arrive only for work that the driver itself started.
pub type InputSender = mpsc::UnboundedSender<DriverInput>;

/// A function that decodes a received snapshot into a store. If that fails, it must end the
/// process, because the member has already freed its old store.
pub type LoadStore = Box<dyn FnOnce() -> Store + Send + Sync>;

pub enum DriverInput {
    /// A batch of requests from this member's clients.
    Requests(Vec<DriverRequest>),
    /// A message from a peer. The permit applies backpressure to the peer's connection until the message is handled.
    Message(Message, Option<OwnedSemaphorePermit>),
    /// A snapshot message from the leader. The snapshot file is already synced to this member's
    /// disk, and its checksum is verified.
    Snapshot(Message, LoadStore),
    /// The result of a long entry's background job.
    EntryExecuted(Box<ExecutedEntry>),
    /// All WAL writes up to this sequence number are on disk.
    Persisted(u64),
    /// Whether the kernel reports stuck I/O on this member's disk.
    DiskStuck(bool),
    /// The preallocated WAL space that is left for entries while the disk is full, in bytes. `None`
    /// if the disk is not full.
    LogSpace(Option<u64>),
    /// A WAL write or sync failed, or a snapshot that was just written cannot be read. The member must not acknowledge
    /// anything from now on.
    DiskFailed(StorageError),
    /// The result of a snapshot job: the size in bytes of the durable snapshot, or `None` if writing it failed.
    SnapshotWritten(SnapshotMeta, Option<u64>),
    /// A message to the given peer could not be delivered.
    Unreachable(MemberId),
    /// The host of the given peer has refused a connection, so no process listens on the peer's port.
    ConnectionRefused(MemberId),
    /// The result of sending a snapshot to a peer: `true` if the peer has stored it durably.
    SnapshotSent(MemberId, bool),
    /// This member's snapshot file for the given log index is damaged.
    SnapshotDamaged(u64),
    /// The given peer announced its URL when it connected.
    AddressChanged(MemberId, String),
    /// A request for the driver's health. Such requests cannot flood the input queue, because each
    /// caller waits for its response before asking again.
    Health(oneshot::Sender<DriverHealth>),
    /// The given authenticated peer reports that it has durably recorded this member's removal.
    Removed(MemberId),
    /// The given peer reports that another process is already running with this member's identity,
    /// for example because the data directory was copied. The string describes both processes.
    IsCopy(MemberId, String),
    /// Transfer leadership, if this member is the leader and another member can take over.
    TransferLeadership,
    Stop,
}

/// A request from one of this member's clients.
pub enum DriverRequest {
    /// Commit and apply a command.
    Write(Write),
    /// Respond once this member has applied every entry that was committed when the request
    /// arrived.
    Barrier(oneshot::Sender<Result<(), Refused>>),
    /// Pass a request about leases to the leader.
    Leases(
        LeaseRequest,
        oneshot::Sender<Result<LeaseResponse, Refused>>,
    ),
    /// Start a v2 watch.
    Watch {
        /// The key to watch, and whether changes below it count too.
        interest: Interest,
        /// Whether the watch continues after its first event.
        stream: bool,
        /// The store index at which the watch starts, or `None` to start at the next event.
        since: Option<u64>,
        response: oneshot::Sender<StartedWatch>,
    },
    /// Do deferred work on v2 watches: unregister a closed watch, or continue delivering an event
    /// to many long polls.
    WatchTask(WatchTask),
    /// Write a snapshot that replaces the applied log entries. The channel receives whether the
    /// snapshot was written.
    Snapshot(oneshot::Sender<bool>),
    /// Transfer leadership to the given member. If this member leads, the target may be any
    /// reachable voter. If it is a follower, the target must be this member itself.
    TransferLeadership(MemberId),
    /// Change the cluster's membership. Only the leader accepts this request.
    Change {
        change: ClusterChange,
        /// The channel for the response, which is sent once this member has applied the change.
        response: oneshot::Sender<Result<(), Refusal>>,
    },
}

/// An encoded v2 or v3 command that is waiting to be committed.
pub struct Write {
    pub(super) command: Bytes,
    /// The destination for the result, which is sent once this member has applied the command.
    pub(super) responder: Responder,
    /// The semaphore permit that counts this write toward the limit on pending writes. It is held
    /// until the response is sent.
    #[expect(dead_code, reason = "it is only held")]
    pub(super) permit: OwnedSemaphorePermit,
    /// A channel that is notified if the write times out but could still be applied. The write then
    /// stays pending, and `responder` gets the result later.
    ///
    /// If `None`, the write is abandoned when it times out.
    pub(super) overdue: Option<mpsc::Sender<Refused>>,
}

impl Write {
    /// Creates a write that fails if it is not applied in time. To keep waiting for a late result
    /// instead, set the `overdue` field afterwards.
    pub fn new(command: Bytes, responder: Responder, permit: OwnedSemaphorePermit) -> Self {
        Self {
            command,
            responder,
            permit,
            overdue: None,
        }
    }
}

/// Deferred work on open v2 watches. The Raft event loop does this work after the inputs that are
/// already queued.
pub enum WatchTask {
    /// Unregister a watch whose receiver was dropped.
    Remove(WatcherId),
    /// Send an event to the next batch of waiting long-poll watches.
    Deliver(Delivery),
}

impl WatchTask {
    /// Queues this task for the driver.
    pub(super) fn submit(self, inputs: &InputSender) {
        // Ignore the error, because a stopped driver has no watches left.
        let _ = inputs.send(DriverInput::Requests(vec![DriverRequest::WatchTask(self)]));
    }
}

/// The result of a health check of the driver. Receiving it at all shows that the driver is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriverHealth {
    /// The age of the oldest WAL write that is not on disk yet; zero if there is none.
    pub unsynced: Duration,
}

/// The identifier with which a v2 watch is unregistered when it ends.
#[derive(Clone, Debug)]
pub struct WatcherId {
    /// The watch's serial number, which is never reused.
    pub(super) number: u64,
    pub(super) path: Path,
}

/// An event, and the long polls that have yet to receive it.
pub struct Delivery {
    pub(super) event: Arc<Event>,
    pub(super) watchers: std::vec::IntoIter<mpsc::Sender<WatchNotice>>,
}

/// A newly started watch, with the matching past events and the source of later events.
pub struct StartedWatch {
    /// The store index and Raft position at the moment the watch started.
    pub position: Position,
    /// The matching past events since the requested index, or an error if the history no longer
    /// includes that index.
    ///
    /// A long poll gets only the first event. A stream gets a limited batch, and `rest` says
    /// whether more remain.
    pub past: Result<Vec<Arc<Event>>, oxetcd_store::Error>,
    /// The source of the events that follow [`StartedWatch::past`].
    pub rest: WatchRest,
}

/// The source of a watch's further events, once its events from the history have been sent.
pub enum WatchRest {
    /// There are no further events: either a one-shot watch has received its event, or the watch
    /// has failed.
    Done,
    /// The history has more events. To get them, start another watch with the given index as `since`.
    MoreHistory(u64),
    /// The watch has caught up with the history, and receives further events as they are applied.
    Live(LiveWatch),
}

/// A message from the driver to a live watch.
pub enum WatchNotice {
    Event(Arc<Event>),
    /// The access rules changed, so the watch must recheck its client's permissions. Sent only to
    /// idle watches, because the others recheck with their next event.
    RulesChanged,
}

/// A subscription to the future events of a v2 watch. Dropping it ends the watch.
pub struct LiveWatch {
    id: WatcherId,
    /// Whether the watch continues after its first event.
    stream: bool,
    /// Whether the driver has already unregistered the watch.
    is_over: bool,
    events: mpsc::Receiver<WatchNotice>,
    inputs: InputSender,
    resume_at: u64,
}

impl LiveWatch {
    /// Creates a live watch that receives `events` from index `resume_at` on. Without `stream`, it ends after one event.
    pub(super) fn new(
        (id, stream): (WatcherId, bool),
        events: mpsc::Receiver<WatchNotice>,
        inputs: InputSender,
        resume_at: u64,
    ) -> Self {
        Self {
            id,
            stream,
            is_over: false,
            events,
            inputs,
            resume_at,
        }
    }

    /// Returns the next event. Returns `None` if the watch lagged too far behind, a snapshot replaced the store, or the
    /// member is stopping. Even then, every event before [`LiveWatch::resume_at`] has been delivered.
    pub async fn next(&mut self) -> Option<Arc<Event>> {
        loop {
            if let WatchNotice::Event(event) = self.next_notice().await? {
                return Some(event);
            }
        }
    }

    /// Waits like [`LiveWatch::next`], but also returns when the access rules change.
    pub async fn next_notice(&mut self) -> Option<WatchNotice> {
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

    /// Returns the index to pass as `since` to a new watch, so that it resumes this watch without
    /// missing or repeating an event.
    pub fn resume_at(&self) -> u64 {
        self.resume_at
    }
}

impl Drop for LiveWatch {
    fn drop(&mut self) {
        if !self.is_over {
            WatchTask::Remove(self.id.clone()).submit(&self.inputs);
        }
    }
}
