//! The driver's responses: the result of a write, or a refusal.

use tokio::sync::oneshot;

use oxetcd_store::Outcome;
use oxetcd_store::mvcc::{self, Reply, Revision};

/// A v2 write that was committed and applied at this member.
#[derive(Debug)]
pub struct V2Written {
    pub result: Result<Outcome, oxetcd_store::Error>,
    /// The store index and Raft position right after the write. For a retried request, the store
    /// index is that of the original write.
    pub position: Position,
    /// Whether the request was a retry of an applied write whose response is no longer cached. If
    /// so, `result` is an error.
    pub is_duplicate: bool,
}

/// The result of a v3 command, available once this member has applied the command.
#[derive(Debug)]
pub struct V3Written {
    /// The reply to the command, or the error with which the v3 keyspace rejected it.
    pub result: Result<Reply, mvcc::Error>,
    /// The revision right after the command.
    pub revision: Revision,
    /// This member's Raft term, for the header of the v3 response.
    pub term: u64,
}

/// The channel on which a write gets its result; one variant for each type of result.
pub enum Responder {
    V2(oneshot::Sender<Result<V2Written, Refused>>),
    V3(oneshot::Sender<Result<V3Written, Refused>>),
}

impl Responder {
    /// Sends a refusal, unless the client has disconnected.
    pub(super) fn refuse(self, refused: Refused) {
        match self {
            Self::V2(sender) => drop(sender.send(Err(refused))),
            Self::V3(sender) => drop(sender.send(Err(refused))),
        }
    }
}

/// The result of an applied write, buffered together with the channel on which it will be sent.
pub(super) enum Response {
    V2(
        oneshot::Sender<Result<V2Written, Refused>>,
        Result<V2Written, Refused>,
    ),
    V3(
        oneshot::Sender<Result<V3Written, Refused>>,
        Result<V3Written, Refused>,
    ),
}

impl Response {
    /// Sends the result, unless the client has disconnected.
    pub(super) fn send(self) {
        match self {
            Self::V2(sender, result) => drop(sender.send(result)),
            Self::V3(sender, result) => drop(sender.send(result)),
        }
    }
}

/// The counters that tell a client how recent a response or a backup is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The v2 store's change counter, sent as `X-Etcd-Index`.
    pub index: u64,
    /// The index of the last applied log entry, sent as `X-Raft-Index`.
    pub raft_index: u64,
    /// This member's current election term, sent as `X-Raft-Term`.
    pub raft_term: u64,
}

/// The reason why a request got no result from the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// No leader was known before the request timed out. If the request is a write, it will never
    /// be applied.
    NoLeader,
    /// The request was sent to a leader, but timed out before this member applied it. A write may
    /// still take effect.
    Unanswered,
    /// The request was sent to a leader, but this member's disk did not respond in time. A write
    /// may still be applied.
    DiskStalled,
    /// The disk of this member is full. The command was not sent to a leader, and will not be applied.
    DiskFull,
    /// This member already has the maximum number of pending writes, or it leads and had no room
    /// for the write until the timeout. The request had no effect.
    Busy,
    /// This member is stopping. A write that was already sent to a leader may still be applied.
    Stopping,
}

impl From<Refused> for tonic::Status {
    fn from(refused: Refused) -> Self {
        match refused {
            Refused::NoLeader => Self::unavailable("etcdserver: no leader"),
            Refused::Unanswered | Refused::DiskStalled => {
                Self::unavailable("etcdserver: request timed out")
            }
            Refused::DiskFull => oxetcd_store::mvcc::Error::NoSpace.into(),
            Refused::Busy => Self::resource_exhausted("etcdserver: too many requests"),
            Refused::Stopping => Self::unavailable("etcdserver: server stopped"),
        }
    }
}
