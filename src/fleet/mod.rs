//! The data about hosts that members and agents exchange: replicated rollout records, and in-memory status reports.

pub(crate) mod history;
pub(crate) mod hook_keys;
mod hook_source;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod rollout;

/// The number of revisions per second of wall-clock time. A restore from backup uses it to derive
/// the store's new revision from the clock.
///
/// The revision therefore jumps at a restore, which lets announcers recognize keys that came from a
/// backup.
pub(crate) const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
