//! The data that hosts exchange with the cluster: replicated rollout records, and in-memory status
//! reports.

pub(crate) mod history;
pub(crate) mod hook_keys;
mod hook_source;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod rollout;

/// The number of revisions per second of wall time. A restore from backup uses this rate to derive
/// the store's new revision from the clock. The revision thus jumps past every revision that
/// clients have seen.
///
/// Announcers rely on this jump: after a restore, they assume that a key came from the backup if
/// its last write is far below the current revision.
pub(crate) const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
