//! The data that hosts exchange with the cluster: replicated rollout records, and in-memory status
//! reports.

pub(crate) mod history;
pub(crate) mod hook_keys;
mod hook_source;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod rollout;

/// The rate at which a restore from backup converts wall time to the store's new v3 revision.
/// Deriving the revision from the clock makes it jump past every revision that clients have seen.
///
/// Announcers rely on this jump. After a restore, they assume that a key came from the backup if
/// the revision of its last write is far below the current revision.
pub(crate) const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
