//! The wire format of peer links: framing and message encoding.

pub(super) mod cursor;
pub(super) mod frame;
pub(super) mod kind;
mod leases;
pub(super) mod message;
pub(super) mod stream;
