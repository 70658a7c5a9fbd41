//! The state of hosts that members and agents share: replicated records, and reports.

pub(crate) mod history;
pub(crate) mod hook_keys;
mod hook_source;
pub(crate) mod renewal;
pub(crate) mod report;
pub(crate) mod rollout;

/// The rate of the clock to which a restore raises the revision. Announcers recognize a restored key by that jump.
pub(crate) const RESTORE_REVISIONS_PER_SECOND: u64 = 50_000;
