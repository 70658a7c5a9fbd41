//! Reads and watches the keys of hooks, through the v2 or the v3 API.
//!
//! - `listing` reads a v2 subtree, `watch` receives changes, and `read_error` classifies their errors.
//! - `state` reads several keys at one store index.
//! - `feed` shares consistent snapshots among state hooks. Its `follower` task applies watch events to
//!   a local `replica`.
//! - `instances` watches the announcements of a balancer's backends.
//! - `prefix_watch` detects changes to hook definitions that are stored in keys, and `definition`
//!   rereads a definition that the host can no longer watch.
//! - `rewind` reconstructs earlier values for a host that joins a halted rollout.
//! - `elsewhere` finds misplaced keys, and `lookout` warns about those and about unreadable keys.

mod definition;
pub(crate) mod elsewhere;
pub(crate) mod feed;
pub(crate) mod follower;
pub(crate) mod instances;
pub(crate) mod listing;
pub(crate) mod lookout;
pub(crate) mod prefix_watch;
pub(crate) mod read_error;
pub(crate) mod replica;
pub(crate) mod rewind;
pub(crate) mod state;
pub(crate) mod watch;
