//! The log command that applies a keys file, undoes a change, or tracks or untracks a prefix.

use crate::access::Principal;
use crate::fleet::history::{ApplyRequest, TrackedPrefix, UndoRequest};

/// An apply, undo or tracking request in the Raft log. It is planned and authorized again when the entry is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HistoryCommand {
    /// The idempotency token, which only retries of the same request share.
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
}
