//! The varints, type tags and hash functions that log entries and snapshots are built from, for
//! both v2 and v3 data.

pub mod binary;
pub mod delta;
pub mod hash;
pub(super) mod kind;

pub(super) const COMMAND_CAPACITY_BYTES: usize = 512;
