//! The event history, and the matching of events to watchers.

pub(super) mod event_filter;
pub mod history;
pub(super) mod interest;
pub(super) mod watcher_index;
