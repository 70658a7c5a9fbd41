//! The keys that a hook watches, as paths in both keyspaces. The agent keeps them current, and
//! templates read them.
//!
//! - `subject` describes which keys are watched.
//! - `coverage` tracks which of them the user may read.
//! - `v3` reads and watches v3 keys, and presents them as v2-style paths.
//! - `tree` holds a snapshot in memory.

pub mod coverage;
pub mod subject;
pub mod tree;
pub mod v3;
