//! The receiving side: the peer port, and the links that other hosts open.

pub(super) mod active_link;
pub(super) mod listener;
pub(super) mod port;
pub(super) mod unauthenticated;
