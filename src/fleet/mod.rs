//! The state of hosts that members and agents share: replicated records, and reports.

pub(crate) mod history;
pub(crate) mod hook_keys;
mod hook_source;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod rollout;

/// The factor that converts the current time into the revision to which a restore advances the store.
///
/// Announcers use the resulting jump to recognize keys that came from a backup.
pub(crate) const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
