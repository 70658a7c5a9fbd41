//! The default directories of a host's hooks.

/// The default directory of hook files.
pub(crate) const DIRECTORY: &str = "/etc/etcd/hooks.d";

/// The directory of state files, unless systemd sets `STATE_DIRECTORY`.
pub(crate) const STATE_DIRECTORY: &str = "/var/lib/etcd-hooks";
