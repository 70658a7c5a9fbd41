//! What is sent on a link: frames, and the messages in them.

pub(super) mod cursor;
pub(super) mod frame;
pub(super) mod kind;
pub(super) mod message;
pub(super) mod stream;
