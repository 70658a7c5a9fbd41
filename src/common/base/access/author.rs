//! The attribution of a change.

use super::Principal;

/// The time and the caller of a request, as the member that received it has put them into the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Author {
    /// The seconds since 1970.
    pub time: u64,
    /// The verified caller; empty if the member acts on its own.
    pub by: String,
    /// The person that the client has named, or empty.
    pub claim: String,
    /// The caller's request to treat an ordinary write of keys as a change. It needs cluster version 11.
    pub note: Option<Box<WriteNote>>,
}

/// The terms of a change that is made by an ordinary write, and not by an apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteNote {
    pub message: String,
    /// Whether the caller waits for the hooks, which therefore act at once.
    pub is_awaited: bool,
    /// The caller with whose permissions the cluster undoes the change if it fails.
    pub undo_as: Option<Principal>,
}

impl Author {
    /// Returns the author of a member's own command.
    pub fn of_member(time: u64) -> Self {
        Self {
            time,
            ..Self::default()
        }
    }
}
