//! Provides consistent snapshots of the keys that a state hook watches.
//!
//! - `state` reads several keys at one store index, and `tree` holds them in memory.
//! - `feed` shares the keys among hooks. Its `follower` task applies watch events to a local
//!   `replica`.
//! - `prefix_watch` detects changes to hook definitions that are stored in keys.
//! - `rewind` reconstructs earlier values for a host that joins a halted rollout.

pub(crate) mod feed;
pub(crate) mod follower;
pub(crate) mod prefix_watch;
pub(crate) mod replica;
pub(crate) mod rewind;
pub(crate) mod state;
