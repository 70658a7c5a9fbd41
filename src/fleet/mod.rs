//! The data that hosts exchange with the cluster: replicated rollout records, and in-memory status
//! reports.

pub(crate) mod history;
pub(crate) mod hook_keys;
mod hook_source;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod rollout;

/// The factor that converts wall time to a v3 revision. A restore from backup derives the store's
/// new revision from the clock, so that the revision jumps past any that clients have seen.
///
/// Announcers rely on this jump. After a restore, they assume that a key came from the backup if
/// the revision of its last write is far below the current revision.
pub(crate) const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
