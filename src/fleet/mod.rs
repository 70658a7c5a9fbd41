//! The data that hosts exchange with the cluster: replicated rollout records, and in-memory status
//! reports.

pub(crate) mod copies;
pub(crate) mod history;
pub(crate) mod hook_keys;
pub(crate) mod hook_source;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod rollout;
pub(crate) mod services;
pub(crate) mod site;
pub(crate) mod site_names;

/// The number of v3 revisions that correspond to one second of wall-clock time. A restore from
/// backup computes its new revision from the clock at this rate, to jump past every revision that
/// clients have seen.
///
/// Announcers rely on the size of this jump to recognize keys that came from the backup.
pub(crate) const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
