//! Defines the commands that are replicated through the Raft log and applied to the store.

use std::time::Duration;

use bytes::Bytes;

use oxetcd_base::access::hosts::HostChange;
use oxetcd_base::access::{Author, Change, Principal};
use oxetcd_base::cluster::{ClusterVersion, Member, MemberId, PermitChange};
use oxetcd_fleet::renewal::Renewal;
use oxetcd_fleet::rollout::state::RecordUpdate;

use super::encoding::delta::Delta;
use super::{AlarmChange, ClusterTime, Content, LoggedCommand, Path, Transaction, WallTime, mvcc};

/// The condition of a compare-and-swap, compare-and-delete or TTL refresh. A field that is `None`
/// is not checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The value that the key must currently have (`prevValue`).
    pub value: Option<Bytes>,
    /// The `modifiedIndex` that the key must currently have (`prevIndex`). As in etcd 0.4, 0
    /// matches any index.
    pub index: Option<u64>,
}

/// A validated change of the store. TTLs are relative, and become deadlines when the command is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Create a key or directory, or replace an existing key (`PUT`). An existing directory is
    /// never replaced.
    Set {
        /// The key to create or replace. Missing parent directories are created too.
        path: Path,
        /// The new node's content: a value or a directory.
        content: Content,
        /// The node's time to live; `None` for no limit.
        ttl: Option<Duration>,
    },
    /// Create a node, and fail if its key exists (`PUT prevExist=false`).
    Create {
        /// The key to create. Missing parent directories are created too.
        path: Path,
        /// The value to store, or `Content::Directory` to create an empty directory.
        content: Content,
        /// The node's time to live; `None` for no limit.
        ttl: Option<Duration>,
    },
    /// Create a node with a generated name that sorts after the directory's earlier generated names
    /// (`POST`).
    CreateInOrder {
        /// The parent directory of the new node. It is created if it is missing.
        directory: Path,
        /// The new key's value, or `Content::Directory` to create an empty directory instead.
        content: Content,
        /// The node's time to live; `None` for no limit.
        ttl: Option<Duration>,
    },
    /// Change an existing node (`PUT prevExist=true`).
    Update {
        /// The key to update, which must exist.
        path: Path,
        /// The new value; for a directory it must be empty or absent.
        value: Option<Bytes>,
        /// Whether the request has `dir=true`. If so, the command fails with
        /// [`Code::NotDirectory`](super::Code) when the key is a file.
        directory: bool,
        /// The new time to live, or `None` if the node should never expire.
        ttl: Option<Duration>,
    },
    /// Set the TTL of a node and keep its value (`refresh=true`). No event reaches watchers or the
    /// history.
    ///
    /// As in etcd 2.x, a refresh still increases the store index. It also updates the
    /// `modifiedIndex` of a key, but not of a directory.
    Refresh {
        /// The key or directory to refresh, which must exist and must not be the root.
        path: Path,
        /// The value or index that the node must have, if any.
        condition: Condition,
        /// The new time to live, or `None` if the node should never expire.
        ttl: Option<Duration>,
    },
    /// Replace a key's value if the condition holds. With an empty condition, a missing key is
    /// created.
    CompareAndSwap {
        /// The key whose value is replaced. It must not be a directory.
        path: Path,
        /// The `prevValue` or `prevIndex` that the key must match.
        condition: Condition,
        /// The new value. It is written even if it equals the current value.
        value: Bytes,
        /// The new time to live. With `None`, the key never expires.
        ttl: Option<Duration>,
    },
    /// Remove a key. Removing a directory requires `directory` or `recursive`.
    Delete {
        /// The key to remove, which must exist and must not be the root.
        path: Path,
        /// Whether an empty directory may be removed (`dir=true`).
        directory: bool,
        /// Whether a directory may be removed with its content (`recursive=true`).
        recursive: bool,
    },
    /// Delete a key if `condition` holds. Fails for a directory.
    CompareAndDelete {
        /// The key to delete. The command fails if the key does not exist.
        path: Path,
        /// The `prevValue` or `prevIndex` that the key must match.
        condition: Condition,
    },
    /// Apply several operations atomically.
    Transaction(Transaction),
    /// Apply a write at most once, even if the client retries it with the same idempotency key.
    Once {
        /// The value of the client's `Idempotency-Key` header.
        key: Bytes,
        /// The wrapped write, such as a `Set` or a `Transaction`.
        command: Box<Command>,
    },
    /// Apply a write only if its authorization still holds; in particular, the access rules must be
    /// unchanged. This keeps a lagging member from allowing writes under outdated rules.
    Checked {
        /// The assumptions under which the write was authorized, such as the hash of the access
        /// rules.
        check: Check,
        /// The authorized write. It must be a single-key write or a transaction, optionally wrapped
        /// in `Once`.
        command: Box<Command>,
    },
    /// Remove the nodes whose TTL has run out by the log entry's timestamp. The leader proposes
    /// this command.
    Expire,
    /// Advance the cluster's clock to the log entry's timestamp, so that the elapsed time survives a restart of all members.
    Tick,
    /// Set the offset that converts the cluster's monotonic clock to wall time. The offset is first
    /// set when the cluster is created. The leader corrects it when the clocks diverge, for example
    /// after all members were stopped for a while.
    SetWallClock {
        /// The wall time at which the cluster's clock read zero.
        zero: WallTime,
    },
    /// Add a member, or change its addresses: writes `/_etcd/machines/NAME`.
    PutMember(Member),
    /// Remove a member and its key `/_etcd/machines/NAME`. The key stays if it has since been
    /// overwritten, for example by another member with the same name.
    RemoveMember {
        /// The id of the member, or an id that was reserved for a host that has not joined.
        id: MemberId,
        /// The name to report in the error if `id` is unknown.
        name: String,
    },
    /// Remove one member and add another atomically, in a single log entry.
    ReplaceMember {
        /// The id of the member to remove. Its alarms are cleared, and its commands that are still
        /// in flight are skipped.
        old: MemberId,
        /// The new member. It usually has the same name as the member that leaves.
        member: Member,
    },
    /// Store the cluster's settings in the key `/_etcd/config`.
    PutSettings(Bytes),
    /// Change users and roles. They are stored outside the key tree, so the store index does not advance.
    ChangeAccess(Change),
    /// Raise or clear a member's alarm. Each member reports its own alarms, and an operator may clear any alarm.
    SetAlarm(AlarmChange),
}

/// The assumptions under which a write was authorized. They are checked again when the write is
/// applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Check {
    /// The hash of the access rules that were in effect when the write was authorized.
    pub rules: u64,
    /// The kind of node (value or directory) that must not exist at the key, because the write's
    /// authorization does not cover that kind.
    pub absent: Absent,
}

/// The kind of node that must not exist at a write's key when the write is applied.
///
/// Values and directories can need different permissions, and another client may replace the node
/// after the write was authorized.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absent {
    /// No restriction: the key may hold a value, be a directory or be missing.
    Nothing,
    /// The key must not be a directory.
    Directory,
    /// The key must not hold a value. It may be missing or be a directory.
    Value,
}

impl Command {
    /// Returns the key of a single-key command, or the directory for [`Command::CreateInOrder`].
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Set { path, .. }
            | Self::Create { path, .. }
            | Self::CreateInOrder {
                directory: path, ..
            }
            | Self::Update { path, .. }
            | Self::Refresh { path, .. }
            | Self::CompareAndSwap { path, .. }
            | Self::Delete { path, .. }
            | Self::CompareAndDelete { path, .. } => Some(path),
            Self::Once { command, .. } | Self::Checked { command, .. } => command.path(),
            Self::Transaction(_)
            | Self::Expire
            | Self::Tick
            | Self::SetWallClock { .. }
            | Self::PutMember(_)
            | Self::RemoveMember { .. }
            | Self::ReplaceMember { .. }
            | Self::PutSettings(_)
            | Self::ChangeAccess(_)
            | Self::SetAlarm(_) => None,
        }
    }

    /// Returns whether the command creates a key or changes a value. Such commands are refused
    /// during an alarm that blocks writes, such as for a full disk.
    pub fn needs_space(&self) -> bool {
        match self {
            Self::Set { .. }
            | Self::Create { .. }
            | Self::CreateInOrder { .. }
            | Self::Update { .. }
            | Self::CompareAndSwap { .. } => true,
            Self::Transaction(transaction) => transaction.needs_space(),
            Self::Once { command, .. } | Self::Checked { command, .. } => command.needs_space(),
            Self::Refresh { .. }
            | Self::Delete { .. }
            | Self::CompareAndDelete { .. }
            | Self::Expire
            | Self::Tick
            | Self::SetWallClock { .. }
            | Self::PutMember(_)
            | Self::RemoveMember { .. }
            | Self::ReplaceMember { .. }
            | Self::PutSettings(_)
            | Self::ChangeAccess(_)
            | Self::SetAlarm(_) => false,
        }
    }

    /// Returns whether members may forward this kind of command to the leader. Only the leader creates the other kinds.
    pub(crate) fn is_from_client(&self) -> bool {
        match self {
            Self::Set { .. }
            | Self::Create { .. }
            | Self::CreateInOrder { .. }
            | Self::Update { .. }
            | Self::Refresh { .. }
            | Self::CompareAndSwap { .. }
            | Self::Delete { .. }
            | Self::CompareAndDelete { .. }
            | Self::Transaction(_)
            | Self::Once { .. }
            | Self::Checked { .. }
            | Self::ChangeAccess(_)
            | Self::SetAlarm(_) => true,
            Self::Expire
            | Self::Tick
            | Self::SetWallClock { .. }
            | Self::PutMember(_)
            | Self::RemoveMember { .. }
            | Self::ReplaceMember { .. }
            | Self::PutSettings(_) => false,
        }
    }
}

/// The unique id of a command, which prevents a resent command from being applied twice. Each
/// member has its own sequence numbers, which keep increasing across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CommandId {
    /// The member that accepted the request.
    pub member: MemberId,
    /// The member's boot count in the upper 24 bits, and a counter with a random start in the lower 40.
    pub sequence: u64,
}

/// A command as it is stored in the Raft log, with the leader's timestamp and an id for
/// deduplication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamped {
    /// The leader's reading of the cluster's clock when it appended the entry.
    pub stamp: ClusterTime,
    /// The id for deduplication; `None` for the leader's own commands.
    pub id: Option<CommandId>,
    /// The command to apply. It is skipped if `id` was already applied.
    pub command: Command,
}

/// A decoded log entry of any supported cluster version. Add new commands here, because [`Command`]
/// holds only the commands of cluster version 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEntry {
    /// A command that has existed since cluster version 1, such as setting a v2 key.
    Command(Stamped),
    /// A command that raises the cluster version, as `etcdctl cluster-version raise` does.
    Raise {
        stamp: ClusterTime,
        id: Option<CommandId>,
        raise: VersionRaise,
    },
    V3 {
        stamp: ClusterTime,
        id: Option<CommandId>,
        command: mvcc::Submission,
    },
    /// A batch of v3 lease renewals from one client stream.
    Renewals {
        stamp: ClusterTime,
        id: Option<CommandId>,
        renewals: mvcc::Renewals,
    },
    /// The renewal of the TTLs or leases of several service keys.
    KeyRenewals {
        stamp: ClusterTime,
        id: Option<CommandId>,
        command: KeyRenewals,
    },
    /// A change to the join permits, which allow hosts to become members.
    Permits {
        stamp: ClusterTime,
        id: Option<CommandId>,
        change: PermitChange,
    },
    /// A change to the table of hosts that are enrolled with managed TLS.
    Hosts {
        stamp: ClusterTime,
        id: Option<CommandId>,
        change: HostChange,
    },
    /// The leader's decision on rollouts and drains, as an update of their records. Used from
    /// cluster version 6 on.
    Decision {
        stamp: ClusterTime,
        id: Option<CommandId>,
        decision: Box<FleetDecision>,
    },
    /// A change to the rollout or drain records. Used only below cluster version 6.
    Records {
        stamp: ClusterTime,
        id: Option<CommandId>,
        change: Box<crate::migrate::rollouts::messages::Change>,
    },
    /// A command that sets a member's client URLs. Used for members that advertise several URLs.
    ClientUrls {
        stamp: ClusterTime,
        id: Option<CommandId>,
        member: MemberId,
        urls: Vec<String>,
    },
    /// A command that records how many bytes a member's memory holds. Used from cluster version 11 on.
    Capacity {
        stamp: ClusterTime,
        id: Option<CommandId>,
        member: MemberId,
        /// The capacity, or 0 if the member's memory sets no limit.
        bytes: u64,
    },
    /// A command for the change history. It applies a keys file, undoes a change, or sets which
    /// prefixes the history tracks.
    History {
        stamp: ClusterTime,
        id: Option<CommandId>,
        command: Box<LoggedCommand>,
    },
    /// A wrapper that adds an author to another log entry, for the audit log.
    Authored { author: Author, entry: Box<Self> },
}

impl LogEntry {
    pub fn id(&self) -> Option<CommandId> {
        match self {
            Self::Command(Stamped { id, .. })
            | Self::Raise { id, .. }
            | Self::V3 { id, .. }
            | Self::Renewals { id, .. }
            | Self::KeyRenewals { id, .. }
            | Self::Permits { id, .. }
            | Self::Hosts { id, .. }
            | Self::Records { id, .. }
            | Self::Decision { id, .. }
            | Self::History { id, .. }
            | Self::Capacity { id, .. }
            | Self::ClientUrls { id, .. } => *id,
            Self::Authored { entry, .. } => entry.id(),
        }
    }

    /// Unwraps an `Authored` entry into its author and its inner entry. Returns any other entry as
    /// it is, without an author.
    pub fn split_author(&self) -> (Option<&Author>, &Self) {
        if let Self::Authored { author, entry } = self {
            return (Some(author), entry);
        }
        (None, self)
    }
}

/// The command that renews the TTLs (v2) or leases (v3) of keys that announce service instances.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRenewals {
    /// The caller, whose rights to the v3 keys are checked when the command is applied.
    pub caller: Principal,
    /// The hash of the access rules under which the v2 renewals were authorized. As with a [`Check`], the command is refused
    /// if the rules have changed since.
    pub rules: u64,
    pub renewals: Vec<Renewal>,
}

/// The command that stores a decision of the leader's rollout coordinator. The store accepts the
/// decision only if its conditions, such as `term` and `required_announcements`, still hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FleetDecision {
    /// The term in which the leader made the decision. It must equal the term of the log entry.
    pub term: u64,
    /// The keys of the service instances that must take over traffic while this decision takes
    /// other instances down. The keys have no leading slash.
    ///
    /// The store refuses the decision unless each key still exists and has a TTL (v2) or a lease
    /// (v3).
    pub required_announcements: Vec<String>,
    pub update: RecordUpdate,
    /// Further records to write, by name, each as its difference from the stored document. They
    /// need cluster version 8.
    pub deltas: Vec<(String, Delta)>,
    /// The action to record in the audit log. It is recorded only if this decision is wrapped in
    /// `LogEntry::Authored`, which says who requested it.
    pub action: Option<AdminAction>,
    /// The ID of a key change to undo atomically with `update`. If the undo fails, `update` is not
    /// applied either.
    pub undo: Option<u64>,
}

/// An administrative action, which is recorded in the audit log if its command succeeds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminAction {
    /// Whether the action is allowed without the root role, such as an enrolment or a reboot. The
    /// audit log keeps these actions in a separate queue, so that they cannot evict the records of
    /// privileged actions.
    pub(super) is_routine: bool,
    pub(super) action: String,
    pub(super) subject: String,
    pub(super) message: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VersionRaise {
    pub version: ClusterVersion,
    /// The members that reported support for the new version. The command fails if a current member
    /// is missing from this list.
    pub members: Vec<MemberId>,
}
