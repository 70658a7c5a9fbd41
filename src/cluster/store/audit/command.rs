//! The Raft log commands that apply, undo and track configuration changes.

use oxetcd_base::access::Principal;
use oxetcd_fleet::history::{ApplyRequest, SecretKey, TrackedPrefix, UndoRequest};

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
