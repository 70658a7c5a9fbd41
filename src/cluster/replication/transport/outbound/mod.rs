//! The sending side: a queue and a task for each peer.

pub(super) mod peer;
pub(super) mod peers;
pub(super) mod queue;
