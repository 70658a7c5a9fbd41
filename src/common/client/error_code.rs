//! The error codes of the v2 API that clients act on.

/// The key does not exist.
pub const NOT_FOUND: u64 = 100;

/// The key has another value or index than the expected one.
pub const COMPARE_FAILED: u64 = 101;

/// The key is a directory.
pub const NOT_A_FILE: u64 = 102;

/// The key, or one above it, is a file.
pub const NOT_A_DIRECTORY: u64 = 104;

/// The key exists.
pub const NODE_EXISTS: u64 = 105;

/// The caller lacks a permission, or gave a wrong password.
pub const UNAUTHORIZED: u64 = 110;

/// The member got no response from the quorum in time.
pub const RAFT_INTERNAL: u64 = 300;

/// The member has no leader.
pub const LEADER_ELECTION: u64 = 301;

/// The requested events are no longer in the event history.
pub(crate) const HISTORY_CLEARED: u64 = 401;

/// Returns whether a code is about the state of the cluster and not about the request, so that a retry may succeed.
pub fn is_temporary(code: u64) -> bool {
    (300..400).contains(&code)
}
