//! The directories that hold a host's configuration.

/// The usual directory of `hooks.d`, `announce.d` and `client.conf`. etcd keeps its own files there too.
pub const SHARED_DIRECTORY: &str = "/etc/etcd";

/// The directory that takes the place of [`SHARED_DIRECTORY`] if it exists, for hosts on which that is not root's.
pub const SEPARATE_DIRECTORY: &str = "/etc/oxetcd";
