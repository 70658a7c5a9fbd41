//! The data that hosts exchange with the cluster: replicated rollout records, and in-memory status
//! reports.

pub mod copies;
pub mod history;
pub mod hook_keys;
pub mod hook_source;
pub mod renewal;
pub mod report;
pub mod rollout;
pub mod services;
pub mod site;
pub mod site_names;

/// The number of v3 revisions that correspond to one second of wall-clock time. A restore from
/// backup computes its new revision from the clock at this rate, to jump past every revision that
/// clients have seen.
///
/// Announcers rely on the size of this jump to recognize keys that came from the backup.
pub const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
