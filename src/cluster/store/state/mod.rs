//! Replicated state that is kept outside the key tree.

pub(super) mod alarms;
pub(super) mod applied;
pub(super) mod counters;
pub(super) mod idempotency;
pub(super) mod members;
pub(super) mod permits;
pub(super) mod receipts;
