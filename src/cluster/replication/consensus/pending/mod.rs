//! Tracks the requests that wait for a Raft commit, a response from the leader, a disk sync or a
//! watch event.

pub(super) mod lease_queries;
pub(super) mod member_changes;
pub(super) mod reads;
pub(super) mod ready;
pub(super) mod round_trip;
pub(super) mod subscriptions;
pub(super) mod writes;
