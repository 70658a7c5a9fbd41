//! The data that hosts exchange with the cluster: replicated rollout records, and in-memory status
//! reports.

pub(crate) mod history;
pub(crate) mod hook_keys;
mod hook_source;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod rollout;

/// The factor that converts wall-clock seconds to a revision. A restore from backup uses it to
/// choose the store's new revision.
///
/// The resulting jump in the revision lets announcers recognize keys that came from a backup.
pub(crate) const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
