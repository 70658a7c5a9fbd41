//! Supports v2 watches: keeps a history of recent events, and finds the watchers that match each
//! new event.

pub(super) mod event_filter;
pub mod history;
pub(super) mod interest;
pub(super) mod watcher_index;
