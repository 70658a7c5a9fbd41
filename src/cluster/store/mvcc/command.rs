//! The commands of the v3 API, and their results.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::{KeyRange, Permission};
use oxetcd_base::cluster::MemberId;

use super::range::LONG_KEYS;
use super::{KeyValue, LeaseId, Range, RangeView, Revision};
use crate::ClusterTime;

/// An operation in the Raft log, with its caller. Permissions are checked when the entry is
/// applied, so that a lagging member cannot allow the operation under outdated access rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Submission {
    pub(crate) caller: Principal,
    pub operation: Operation,
}

/// A batch of lease renewals from one client stream, logged as one entry. Leases that no longer exist are skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renewals {
    pub caller: Principal,
    pub leases: Vec<LeaseId>,
}

/// An operation on the v3 state that is replicated through the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads, writes or deletes keys, possibly in a transaction.
    Kv(Op),
    /// Makes all revisions before the given revision unreadable.
    Compact(Revision),
    /// Creates a lease with a TTL in seconds.
    Grant { id: LeaseId, ttl: i64 },
    /// Gives a lease its full TTL again.
    Renew(LeaseId),
    /// Removes a lease and its keys.
    Revoke(LeaseId),
    /// Sets or removes a role's permission on a key range.
    SetPermission {
        role: String,
        range: KeyRange,
        permission: Option<Permission>,
    },
    /// Records the URL of a member's `-v3-addr` listener, or removes the URL if `url` is `None`.
    Announce {
        member: MemberId,
        url: Option<String>,
    },
    /// Frees the memory of compacted key versions. Below cluster version 11, also expires leases.
    /// Below cluster version 4, also runs the automatic compaction.
    ///
    /// One `Maintain` does only a limited amount of each task. Only the leader proposes it.
    Maintain,
    /// Removes the leases that the leader has found expired at the time `due_by`, and their keys.
    /// Skips a lease whose recorded deadline is later, because an entry in between has renewed it.
    ///
    /// Only the leader proposes it, from cluster version 11 on.
    Expire {
        due_by: ClusterTime,
        leases: Vec<LeaseId>,
    },
}

/// An operation on keys, alone or in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Range(Range),
    Put(Put),
    Delete(Delete),
    Txn(Txn),
}

/// The store's form of the v3 API's `PutRequest`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    pub key: Bytes,
    pub value: Bytes,
    /// The lease to attach the key to, or 0 for none.
    pub lease: LeaseId,
    /// Whether to return the key-value pair as it was before this put.
    pub prev_kv: bool,
    /// Whether to keep the key's current value. If set, the key must exist.
    pub ignore_value: bool,
    /// Whether to keep the key's current lease. If set, the key must exist.
    pub ignore_lease: bool,
}

/// A v3 `DeleteRange` request. It succeeds even if the range contains no keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delete {
    pub range: KeyRange,
    /// Whether to return the deleted keys and their values.
    pub prev_kv: bool,
}

/// A v3 transaction. All its comparisons, including nested ones, are evaluated before any of its writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    pub compare: Vec<Compare>,
    pub success: Vec<Op>,
    pub failure: Vec<Op>,
}

/// A transaction's condition, which must hold for every key in `range`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub range: KeyRange,
    pub relation: Relation,
    pub operand: Operand,
}

/// The comparison operator of a transaction's condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Relation {
    Equal,
    Greater,
    Less,
    NotEqual,
}

impl Relation {
    /// All comparison operators. Each one's position is its number in etcd's API.
    pub(crate) const ALL: [Self; 4] = [Self::Equal, Self::Greater, Self::Less, Self::NotEqual];
}

/// The field of a key that is compared, and the value to compare it with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operand {
    Version(i64),
    Create(Revision),
    Mod(Revision),
    Value(Bytes),
    Lease(LeaseId),
}

/// The result of a successful [`Operation`]. Operations that return no data, such as a compaction,
/// yield `Done`.
#[derive(Clone, Debug)]
pub enum Reply {
    Kv(OpResult),
    /// The TTL, in seconds, of the lease that was granted or renewed.
    Ttl(i64),
    Done,
}

/// The result of an [`Op`]. `revision` is the keyspace's revision right after the operation, as seen inside its transaction.
#[derive(Clone, Debug)]
pub enum OpResult {
    Range(Box<RangeView>),
    Put {
        revision: Revision,
        previous: Option<Arc<KeyValue>>,
    },
    Delete {
        revision: Revision,
        deleted: usize,
        previous: Vec<Arc<KeyValue>>,
    },
    Txn {
        succeeded: bool,
        results: Vec<OpResult>,
    },
}

impl OpResult {
    /// Returns whether this result has so many keys that building its response would delay other
    /// requests.
    pub fn is_long(&self) -> bool {
        match self {
            Self::Range(view) => view.is_long(),
            Self::Put { .. } => false,
            Self::Delete { previous, .. } => previous.len() > LONG_KEYS,
            Self::Txn { results, .. } => results.iter().any(Self::is_long),
        }
    }
}

impl Operation {
    /// Returns whether only the leader may propose the operation.
    pub(crate) fn is_from_leader(&self) -> bool {
        matches!(self, Self::Maintain | Self::Expire { .. })
    }

    /// Returns whether the operation may store new data.
    pub fn needs_space(&self) -> bool {
        matches!(self, Self::Grant { .. })
            || matches!(self, Self::Kv(op) if op.any(&|op| matches!(op, Op::Put(_))))
    }
}

impl Op {
    /// Returns whether the operation contains no put or delete, in any transaction branch.
    pub fn is_read_only(&self) -> bool {
        !self.any(&|op| matches!(op, Self::Put(_) | Self::Delete(_)))
    }

    /// Returns whether the operation contains range reads, and all of them accept stale data.
    pub fn is_serializable(&self) -> bool {
        self.any(&|op| matches!(op, Self::Range(_)))
            && !self.any(&|op| matches!(op, Self::Range(range) if !range.serializable))
    }

    fn any(&self, test: &impl Fn(&Self) -> bool) -> bool {
        test(self) || matches!(self, Self::Txn(txn) if txn.ops().any(|op| op.any(test)))
    }
}

impl Txn {
    pub(super) fn ops(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure)
    }
}
