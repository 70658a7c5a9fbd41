//! Snapshots between members: their transfer, and their files.

pub mod files;
pub(super) mod transfer;
