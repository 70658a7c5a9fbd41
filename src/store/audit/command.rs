//! The Raft log commands that apply, undo and track configuration changes.

use crate::access::Principal;
use crate::fleet::history::{ApplyRequest, SecretKey, TrackedPrefix, UndoRequest};

/// A Raft log command for `etcdctl apply`, for undoing a change, or for choosing which prefixes the
/// history tracks.
///
/// When the store executes the command, it recomputes which keys change, and rechecks the caller's
/// permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HistoryCommand {
    /// The idempotency token. It is unique to a request, and stays the same when the request is
    /// retried.
    pub(crate) token: [u64; 2],
    pub(crate) caller: Principal,
    pub(crate) order: HistoryOperation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HistoryOperation {
    Apply(ApplyRequest),
    Undo(UndoRequest),
    /// Starts recording the changes below a prefix, given without a trailing slash.
    Track(TrackedPrefix),
    Untrack(TrackedPrefix),
    /// Marks one key as secret. Needs cluster version 7.
    MarkSecret(SecretKey),
}
