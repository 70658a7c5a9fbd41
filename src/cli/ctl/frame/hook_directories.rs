//! The default directories of a host's hooks and of its client configuration.

use std::path::{Path, PathBuf};

use oxetcd_hookfile::schema::locations::find_directory_in_use;

/// The usual directory of hook files, which the help names.
pub(crate) const DIRECTORY: &str = "/etc/etcd/hooks.d";

/// The directory of state files, unless systemd sets `STATE_DIRECTORY`.
pub(crate) const STATE_DIRECTORY: &str = "/var/lib/etcd-hooks";

/// Returns the directory that has this host's `hooks.d`, `client.conf` and `default-api`.
pub(crate) fn find_configuration_directory() -> &'static Path {
    Path::new(find_directory_in_use(Path::new("/")))
}

/// Returns the directory of this host's hook files.
pub(crate) fn find_hook_directory() -> PathBuf {
    find_configuration_directory().join("hooks.d")
}
