//! The Raft log commands that apply, undo and track configuration changes.

use bytes::Bytes;

use oxetcd_base::access::Principal;
use oxetcd_fleet::change_details::{EventStatus, WatchedKey};
use oxetcd_fleet::history::{ApplyRequest, ByteString, SecretKey, TrackedPrefix, UndoRequest};

/// A Raft log command for `etcdctl apply`, for undoing a change, or for choosing which prefixes the
/// history tracks.
///
/// When the store executes the command, it recomputes which keys change, and rechecks the caller's
/// permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryCommand {
    /// The idempotency token. It is unique to a request, and stays the same when the request is
    /// retried.
    pub token: [u64; 2],
    pub caller: Principal,
    pub order: HistoryOperation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HistoryOperation {
    Apply(ApplyRequest),
    Undo(UndoRequest),
    /// Starts recording the changes below a prefix, given without a trailing slash.
    Track(TrackedPrefix),
    Untrack(TrackedPrefix),
    /// Marks one key as secret. Needs cluster version 7.
    MarkSecret(SecretKey),
}

/// The form in which a log entry holds a [`HistoryCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoggedCommand {
    Whole(HistoryCommand),
    /// A conditional apply, whose keys are the stored ones with `edits`. Needs cluster version 8.
    Edits {
        token: [u64; 2],
        caller: Principal,
        request: ApplyRequest,
        edits: Vec<KeyEdit>,
    },
    /// A piece of one of the other forms. Needs cluster version 8.
    Part(CommandPart),
    /// The leader's update of the watched keys. Needs cluster version 11.
    Watch(WatchUpdate),
    /// The results of event hooks, which a member adds to the change `id`. Needs cluster version 11.
    Events {
        id: u64,
        statuses: Vec<EventStatus>,
    },
}

/// A change of the set of keys that state hooks watch. The removals come first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchUpdate {
    pub removed: Vec<WatchedKey>,
    pub added: Vec<WatchedKey>,
}

/// The difference of one key from its stored version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEdit {
    pub(super) key: ByteString,
    /// The new value, or `None` if the key is removed.
    pub(super) value: Option<Splice>,
}

/// A value that shares its first `head` bytes and its last `tail` bytes with an older one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Splice {
    pub(super) head: usize,
    pub(super) middle: Bytes,
    pub(super) tail: usize,
}

/// A piece of an encoded command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandPart {
    /// The hash of the whole command, which identifies its upload.
    pub(super) digest: [u64; 2],
    /// The position among the parts, from 0.
    pub(super) number: usize,
    pub(super) is_last: bool,
    pub(super) bytes: Bytes,
}
