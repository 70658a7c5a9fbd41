//! The default directories of a host's hooks and of its client configuration.

use std::path::{Path, PathBuf};

use oxetcd_hookfile::schema::directory::{SEPARATE_DIRECTORY, SHARED_DIRECTORY};

/// The usual directory of hook files, which the help names.
pub(crate) const DIRECTORY: &str = "/etc/etcd/hooks.d";

/// The directory of state files, unless systemd sets `STATE_DIRECTORY`.
pub(crate) const STATE_DIRECTORY: &str = "/var/lib/etcd-hooks";

/// Returns the directory that has this host's `hooks.d` and `client.conf`.
///
/// The choice depends only on `/etc`, so the owner of `/etc/etcd` cannot bring its own files into use.
pub(crate) fn find_configuration_directory() -> &'static Path {
    let separate = Path::new(SEPARATE_DIRECTORY);
    if separate.is_dir() {
        separate
    } else {
        Path::new(SHARED_DIRECTORY)
    }
}

/// Returns the directory of this host's hook files.
pub(crate) fn find_hook_directory() -> PathBuf {
    find_configuration_directory().join("hooks.d")
}
