//! Code that depends on how hyper reads and writes HTTP/1.

pub(super) mod body;
pub(super) mod chunks;
pub(super) mod events;
pub(super) mod head;
pub(super) mod input;
pub(super) mod linger;
pub(super) mod socket;
