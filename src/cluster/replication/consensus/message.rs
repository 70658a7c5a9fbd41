//! The types of the messages that members exchange. Their wire encoding is in `transport`.

use bytes::Bytes;

use oxetcd_base::cluster::MemberId;
use oxetcd_store::mvcc::{Countdown, LeaseId, Renewals, Revision};
use oxetcd_store::{ClusterTime, CommandId};

use crate::wal::{Entry, EntryKind, SnapshotMeta};

/// A message from one member to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sender. The leader refuses forwarded commands whose ids name any other member.
    pub from: MemberId,
    /// The destination member. The message is dropped if this id is not a current member.
    pub to: MemberId,
    /// The payload: a Raft message, forwarded commands, a store hash or a message about leases.
    pub body: Body,
}

/// The payload of a message between members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all messages are of Raft; a box would cost each an allocation"
)]
pub enum Body {
    /// A message for the receiver's Raft node, such as an append, heartbeat or vote.
    Raft(RaftMessage),
    /// Client commands that a follower forwards for the leader to propose.
    Forward(Vec<Forwarded>),
    /// The hash of the sender's store at an applied index, for comparison with the receiver's.
    StoreHash {
        /// The index of the last log entry that was applied before hashing.
        index: u64,
        /// The store's hash. If the receiver's hash at `index` differs, the stores have diverged.
        hash: u64,
    },
    /// Queries about leases, or the leader's responses. They need cluster version 11.
    Leases(LeaseMessage),
}

/// A message about the leases whose deadlines the leader keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseMessage {
    /// The sender's term, and its queries.
    Queries(u64, Vec<LeaseQuery>),
    Responses(Vec<LeaseResponse>),
}

/// A client's request about leases, which a member passes to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseQuery {
    /// The sender's unique number for the query, which the response echoes.
    pub number: u64,
    pub request: LeaseRequest,
}

/// A request about leases that the leader serves without the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseRequest {
    /// Renews leases. The result for a lease is `None` if its renewal must go through the log.
    Renew(Renewals),
    /// Reads the deadlines of leases. The result for a lease is `None` if it does not exist.
    Inspect(Vec<LeaseId>),
}

/// The leader's response to a [`LeaseQuery`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseResponse {
    pub number: u64,
    /// The leader's Raft term, for the header of the v3 response.
    pub term: u64,
    /// The leader's revision, for the header of the v3 response.
    pub revision: Revision,
    /// The result for each lease of the request, in the same order.
    pub leases: Vec<Option<Countdown>>,
}

/// A client's write, which a member forwards because only the leader can append to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarded {
    /// The command's unique id. The store uses it to apply a resent command only once.
    pub id: CommandId,
    /// The encoded command, without the timestamp that the leader adds.
    pub command: Bytes,
}

/// The kinds of Raft messages that are sent to peers.
///
/// There is no kind for proposals, because followers forward commands to the leader in a separate
/// message type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftKind {
    /// The leader's request that a follower append entries to its log.
    Append,
    /// A follower's response to `Append`, which either acknowledges or rejects the entries.
    AppendResponse,
    /// A candidate's request for a vote.
    Vote,
    /// A voter's grant or refusal of a `Vote` request.
    VoteResponse,
    /// A snapshot that the leader sends to a lagging follower. The data travels on a separate
    /// stream.
    Snapshot,
    /// The leader's periodic proof that it is alive.
    Heartbeat,
    /// A follower's acknowledgement of a [`RaftKind::Heartbeat`], which shows the leader that the
    /// follower is reachable.
    HeartbeatResponse,
    /// A request to the leader to transfer leadership to the sender.
    TransferLeader,
    /// The leader's order to start an election at once, which is how it transfers leadership.
    TimeoutNow,
    /// A request for the leader's commit index. The sender must apply the log up to that index
    /// before it serves a linearizable read.
    ReadIndex,
    /// The leader's response to `ReadIndex`, with the commit index that a linearizable read must
    /// wait for.
    ReadIndexResponse,
    /// A request that asks whether the recipient would vote for the sender. It precedes an
    /// election, and does not increment the sender's term.
    PreVote,
    /// A voter's answer to [`RaftKind::PreVote`]. Unlike a real vote, it does not bind the voter.
    PreVoteResponse,
}

/// A message of the Raft protocol. Fields that the message's `kind` does not use are zero, false or
/// empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMessage {
    /// The message type, which determines the fields in use.
    pub kind: RaftKind,
    /// The sender's term. A `PreVote` and a response that grants it carry the term of the proposed
    /// election instead.
    pub term: u64,
    /// The term of the entry at `index`.
    pub log_term: u64,
    /// A log index whose meaning depends on `kind`. In an append, for example, it is the index of
    /// the entry that precedes `entries`.
    pub index: u64,
    /// The log entries to append, starting at `index + 1`.
    pub entries: Vec<Entry>,
    /// The highest log index that the sender reports as committed.
    pub commit: u64,
    /// The term of the entry at `commit`.
    pub commit_term: u64,
    /// In a response: whether the request is rejected.
    ///
    /// In a heartbeat: whether the leader refuses reads and writes because it cannot reach a
    /// majority of all voters. Unlike Raft's own quorum, this count includes the initial voters
    /// that have not joined yet.
    pub reject: bool,
    /// In a rejected append: the highest index at which the follower's log may match the leader's.
    pub reject_hint: u64,
    /// The minimum index of the snapshot that the sender requests, or 0 if it requests none.
    pub request_snapshot: u64,
    /// Opaque data for the raft crate, such as a request ID that the response echoes.
    pub context: Bytes,
    /// The snapshot's index, term and Raft configuration. Set only for [`RaftKind::Snapshot`].
    pub snapshot: Option<SnapshotMeta>,
    /// For [`RaftKind::Heartbeat`]: the leader's reading of the cluster's clock.
    pub clock: Option<ClusterTime>,
}

impl RaftMessage {
    pub(crate) fn new(kind: RaftKind, term: u64, index: u64) -> Self {
        Self {
            kind,
            term,
            log_term: 0,
            index,
            entries: Vec::new(),
            commit: 0,
            commit_term: 0,
            reject: false,
            reject_hint: 0,
            request_snapshot: 0,
            context: Bytes::new(),
            snapshot: None,
            clock: None,
        }
    }

    /// Creates a read-index query in `term`. The response echoes `context`.
    pub(super) fn read_index(term: u64, context: Bytes) -> Self {
        Self::with_context(RaftKind::ReadIndex, (term, 0), context)
    }

    /// Creates the leader's response to the read-index query with this `context`. `index` is the commit index.
    pub(super) fn read_index_response(term: u64, index: u64, context: Bytes) -> Self {
        Self::with_context(RaftKind::ReadIndexResponse, (term, index), context)
    }

    fn with_context(kind: RaftKind, (term, index): (u64, u64), context: Bytes) -> Self {
        // Wrap the context in a dummy entry, because the raft crate reads it from the message's
        // `entries`.
        let context = Entry {
            index: 0,
            term: 0,
            kind: EntryKind::Command,
            data: context,
        };
        Self {
            entries: vec![context],
            ..Self::new(kind, term, index)
        }
    }
}
