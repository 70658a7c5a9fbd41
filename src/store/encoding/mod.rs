//! The primitives that the encodings of commands and images share, for both keyspaces.

pub(crate) mod binary;
pub(crate) mod hash;
pub(super) mod kind;

/// The initial capacity of the buffer for a command, in bytes.
pub(super) const USUAL_BYTES: usize = 512;
