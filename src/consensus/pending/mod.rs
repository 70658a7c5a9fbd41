//! Requests that wait for a commit, a read index, the disk or an event.

pub(super) mod member_changes;
pub(super) mod reads;
pub(super) mod ready;
pub(super) mod round_trip;
pub(super) mod subscriptions;
pub(super) mod writes;
