//! The released inputs and results of the driver. Their successors are [`DriverInput`], [`DriverRequest`],
//! [`ClusterChange`] and [`V2Written`].
//!
//! `tests/simulation` runs the core through these types.

use std::sync::{Arc, RwLock};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use oxetcd_base::cluster::{self, JoinRequest, MemberId, Refusal};
use oxetcd_store::{Command, Interest, Outcome, Store};

use crate::consensus::core::{Core, Recovered};
use crate::consensus::input::{Delivery, DriverHealth, DriverRequest, WatchTask, WatcherId, Write};
use crate::consensus::message::Message;
use crate::consensus::{
    AppliedState, ClusterChange, DriverInput, Handle, InputSender, Position, Refused, Responder,
    Settings, Start, StartError, StartedWatch, V2Responder, V2Written, V3Written,
};
use crate::wal::{SnapshotMeta, StorageError};

/// The sending side of a queue of inputs.
pub type Inputs = mpsc::UnboundedSender<Input>;

/// One input of the driver.
pub enum Input {
    /// Requests of clients of this member.
    Requests(Vec<Request>),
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
pub enum Request {
    /// Commit and apply a command.
    Write {
        /// The [encoded](oxetcd_store::codec::encode_command) command.
        command: Bytes,
        /// Receives the response once the command is applied here.
        answer: oneshot::Sender<Result<Written, Refused>>,
        /// Held until the write has its response.
        permit: OwnedSemaphorePermit,
    },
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
        answer: oneshot::Sender<StartedWatch>,
    },
    /// A live watch was dropped.
    Unwatch(WatcherId),
    /// Continue to send an event to its watchers. The driver queues this for itself, behind the other inputs.
    Deliver(Delivery),
    /// Change the membership. Only the leader accepts it.
    Change {
        /// The change.
        change: Change,
        /// Receives the response once the change is applied here.
        answer: oneshot::Sender<Result<(), Refusal>>,
    },
}

/// A write that was committed and applied at this member.
#[derive(Clone, Debug)]
pub struct Written {
    /// The response of the store, or the store's error.
    pub result: Result<Outcome, oxetcd_store::Error>,
    /// The indices right after the write was applied. For a repeated request, the store's index is that of the first one.
    pub position: Position,
}

/// A v3 command that waits to be committed.
pub struct V3Write {
    /// The [encoded](oxetcd_store::mvcc::encode) command.
    pub command: Bytes,
    /// Receives the result once the command is applied here.
    pub answer: oneshot::Sender<Result<V3Written, Refused>>,
    /// Held until the write has its response, which bounds the queue.
    pub permit: OwnedSemaphorePermit,
}

/// A change of the membership or of the cluster's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Admit a member as a learner, which becomes a voter once it has caught up. For a known member, record
    /// its name and addresses. A dead member with the same name is removed by the same entry.
    Join(JoinRequest),
    /// Only decide whether the member may join: nothing is changed.
    MayJoin(JoinRequest),
    /// Make a learner that has caught up a voter.
    Promote(MemberId),
    /// Remove a member, dead or alive. A leader that is to be removed transfers leadership first.
    Remove(MemberId),
    /// Only decide whether the member may stop, to be replaced: the others must keep the quorum without it.
    MayStop(MemberId),
    /// Set the cluster's settings.
    Configure(cluster::Settings),
}

impl Core {
    /// Starts a member at the time `now`. The store of `applied` is as of the recovered snapshot; the entries
    /// after it are applied once they are known to be committed. The core sends requests for itself to `inputs`.
    ///
    /// # Errors
    ///
    /// [`StartError::Raft`]: the raft crate refused the settings or the recovered state.
    pub fn start(
        settings: Settings,
        recovered: Recovered,
        applied: Arc<RwLock<AppliedState>>,
        inputs: Inputs,
        now: Duration,
    ) -> Result<Self, StartError> {
        let watch_tasks = Arc::new(move |task| {
            let request = match task {
                WatchTask::Remove(id) => Request::Unwatch(id),
                WatchTask::Deliver(delivery) => Request::Deliver(delivery),
            };
            // Without a receiver, all watches have ended.
            let _ = inputs.send(Input::Requests(vec![request]));
        });
        Self::new(
            settings,
            recovered,
            applied,
            Arc::default(),
            watch_tasks,
            now,
        )
    }

    /// Accepts a request of a client of this member.
    pub fn request(&mut self, request: Request, now: Duration) {
        self.accept(request.into(), now);
    }

    /// Accepts a v3 write of a client of this member.
    #[doc(hidden)]
    pub fn request_v3(&mut self, write: V3Write, now: Duration) {
        let write = Write::new(write.command, Responder::V3(write.answer), write.permit);
        self.accept(DriverRequest::Write(write), now);
    }
}

impl Handle {
    /// Commits `command`; returns when a quorum has it on disk and this member has applied it.
    ///
    /// # Errors
    ///
    /// - [`Refused::Busy`]: [too many](crate::consensus::handle::PENDING_WRITES_MAX) writes are pending.
    /// - [`Refused::NoLeader`]: there was no leader; the command will not be applied.
    /// - [`Refused::Unanswered`]: it was not applied in time; it may be later.
    /// - [`Refused::Stopping`]: the driver has stopped; it may be applied by the others.
    pub async fn write(&self, command: Command) -> Result<Written, Refused> {
        self.write_v2(command).await.map(Written::from)
    }

    /// Changes the membership; returns when the change is applied here.
    ///
    /// # Errors
    ///
    /// The errors of [`admit`](oxetcd_base::cluster::admit) for a member that joins, and for all changes:
    ///
    /// - [`Refusal::UnknownMember`], [`Refusal::CannotRemove`], [`Refusal::NoSuccessor`]: a member cannot be removed.
    /// - [`Refusal::NotLeader`]: this member is not the leader.
    /// - [`Refusal::Busy`]: too many changes wait.
    /// - [`Refusal::LeadershipLost`]: leadership was lost, or the driver has stopped; it may still be committed.
    pub async fn change(&self, change: Change) -> Result<(), Refusal> {
        self.change_cluster(change.into()).await
    }
}

impl Start {
    /// Returns a queue to the driver, for messages of other members and reports of the transport.
    ///
    /// A thread passes its inputs on in their order, until the driver ends or all its senders are dropped.
    ///
    /// # Panics
    ///
    /// If the operating system refuses to start a thread.
    pub fn inputs(&self) -> Inputs {
        let (inputs, received) = mpsc::unbounded_channel();
        let forwarding = forward(received, self.input_sender());
        thread::spawn(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().build();
            runtime
                .expect("a runtime without I/O needs no resource")
                .block_on(forwarding);
        });
        inputs
    }
}

async fn forward(mut received: mpsc::UnboundedReceiver<Input>, driver: InputSender) {
    loop {
        let input = tokio::select! {
            input = received.recv() => input,
            () = driver.closed() => None,
        };
        if input.is_none_or(|input| driver.send(input.into()).is_err()) {
            return;
        }
    }
}

fn to_responder(sender: oneshot::Sender<Result<Written, Refused>>) -> Responder {
    Responder::V2(V2Responder::Callback(Box::new(|result| {
        // The client may have disconnected.
        let _ = sender.send(result.map(Written::from));
    })))
}

impl From<V2Written> for Written {
    fn from(written: V2Written) -> Self {
        Self {
            result: written.result,
            position: written.position,
        }
    }
}

impl From<Input> for DriverInput {
    fn from(input: Input) -> Self {
        match input {
            Input::Requests(requests) => {
                Self::Requests(requests.into_iter().map(Into::into).collect())
            }
            Input::Message(message, permit) => Self::Message(message, permit),
            Input::Snapshot(message, store) => Self::Snapshot(message, store),
            Input::Persisted(number) => Self::Persisted(number),
            Input::DiskStuck(is_stuck) => Self::DiskStuck(is_stuck),
            Input::LogSpace(left) => Self::LogSpace(left),
            Input::DiskFailed(error) => Self::DiskFailed(error),
            Input::SnapshotWritten(meta, bytes) => Self::SnapshotWritten(meta, bytes),
            Input::Unreachable(member) => Self::Unreachable(member),
            Input::SnapshotSent(member, ok) => Self::SnapshotSent(member, ok),
            Input::SnapshotDamaged(index) => Self::SnapshotDamaged(index),
            Input::AddressChanged(member, url) => Self::AddressChanged(member, url),
            Input::Health(response) => Self::Health(response),
            Input::Removed(by) => Self::Removed(by),
            Input::IsCopy(by, sentence) => Self::IsCopy(by, sentence),
            Input::TransferLeadership => Self::TransferLeadership,
            Input::Stop => Self::Stop,
        }
    }
}

impl From<Request> for DriverRequest {
    fn from(request: Request) -> Self {
        match request {
            Request::Write {
                command,
                answer,
                permit,
            } => Self::Write(Write::new(command, to_responder(answer), permit)),
            Request::Barrier(answer) => Self::Barrier(answer),
            Request::Watch {
                interest,
                stream,
                since,
                answer,
            } => Self::Watch {
                interest,
                stream,
                since,
                response: answer,
            },
            Request::Unwatch(id) => Self::WatchTask(WatchTask::Remove(id)),
            Request::Deliver(delivery) => Self::WatchTask(WatchTask::Deliver(delivery)),
            Request::Change { change, answer } => Self::Change {
                change: change.into(),
                response: answer,
            },
        }
    }
}

impl From<Change> for ClusterChange {
    fn from(change: Change) -> Self {
        match change {
            Change::Join(request) => Self::Join(request),
            Change::MayJoin(request) => Self::MayJoin(request),
            Change::Promote(id) => Self::Promote(id),
            Change::Remove(id) => Self::Remove(id),
            Change::MayStop(id) => Self::MayStop(id),
            Change::Configure(settings) => Self::Configure(settings),
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_store::HistoryLimits;

    use super::*;
    use crate::wal::HardState;

    #[tokio::test]
    async fn inputs_are_passed_on_in_their_order() {
        let (inputs, received) = mpsc::unbounded_channel();
        let (driver, mut queue) = mpsc::unbounded_channel();
        tokio::spawn(forward(received, driver));
        for input in [Input::Persisted(7), Input::Stop] {
            assert!(inputs.send(input).is_ok());
        }
        drop(inputs);
        assert!(matches!(
            queue.recv().await,
            Some(DriverInput::Persisted(7))
        ));
        assert!(matches!(queue.recv().await, Some(DriverInput::Stop)));
        assert!(queue.recv().await.is_none());
    }

    #[tokio::test]
    async fn the_queue_closes_with_that_of_the_driver() {
        let recovered = Recovered {
            hard_state: HardState::default(),
            snapshot: SnapshotMeta::default(),
            entries: Vec::new(),
            is_end_incomplete: false,
        };
        let start = Start::new(Store::new(HistoryLimits::default()), &recovered);
        let inputs = start.inputs();
        let (response, health) = oneshot::channel();
        assert!(inputs.send(Input::Health(response)).is_ok());
        drop(start);
        let closed = tokio::time::timeout(Duration::from_secs(60), inputs.closed());
        assert!(closed.await.is_ok());
        assert!(health.await.is_err());
    }
}
