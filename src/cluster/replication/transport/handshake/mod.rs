//! Opening a link, on both sides: the hellos, and the verdict of the listener.

pub(super) mod caller;
pub(super) mod dial;
pub(super) mod hello;
pub(super) mod known_members;
pub(super) mod refusal;
pub(super) mod version;
