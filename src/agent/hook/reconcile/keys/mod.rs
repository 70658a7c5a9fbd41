//! The keys of a state hook, as consistent snapshots.
//!
//! `state` reads several keys from one state of the store, and `feed` keeps the resulting `tree` up to date from events,
//! with its `follower` task and its `replica`. `prefix_watch` tells when hooks in keys change.
//! `pattern` matches keys, and `rewind` reads an earlier state for a new host during a halt.

pub(crate) mod feed;
pub(crate) mod follower;
pub(crate) mod pattern;
pub(crate) mod prefix_watch;
pub(crate) mod replica;
pub(crate) mod rewind;
pub(crate) mod state;
pub(crate) mod tree;
