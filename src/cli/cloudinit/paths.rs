//! The paths of the files that `etcd-cloudinit` writes, and a function to normalize paths.

use std::path::{Path, PathBuf};

use oxetcd_hookfile::schema::opt_in::OPT_IN_FILE;

// A path is normalized as a key is. In particular, a `..` at the root is dropped.
pub(super) use oxetcd_client::clean_key as clean;

/// The file to which the host's addresses are exported for other programs.
pub(crate) const ENVIRONMENT: &str = "/etc/environment";

/// The file with the host's name.
pub(super) const HOSTNAME: &str = "/etc/hostname";

/// The static host name table, which gets a line for `manage_etc_hosts`.
pub(crate) const HOSTS: &str = "/etc/hosts";

/// The environment file generated from `coreos.flannel`.
pub(crate) const FLANNEL_OPTIONS: &str = "/run/flannel/options.env";

/// The file in which `etcd-cloudinit` records the name and content of each hook that it has
/// written.
pub(crate) const HOOK_RECORD: &str = "/var/lib/etcd-cloudinit/hooks";

/// The file that records which hook files and templates were written from the `write_files`
/// section. It holds a JSON object that maps paths to contents.
pub(super) const FILE_RECORD: &str = "/var/lib/etcd-cloudinit/files";

/// The file that records which document has set up each hook, announcer and opt-in.
pub(super) const ORIGIN_RECORD: &str = "/var/lib/etcd-cloudinit/origins";

/// The file that records the files, accounts, keys and units that documents have left on the host.
pub(super) const FOOTPRINT_RECORD: &str = "/var/lib/etcd-cloudinit/footprint";

/// The directory from which `etcd-hooks.service` loads hooks.
pub(super) const HOOK_DIRECTORY: &str = "/etc/etcd/hooks.d/";

/// The directory in which `etcd-hooks.service` keeps the hooks that it has loaded from keys.
pub(super) const HOOK_STATE_DIRECTORY: &str = "/var/lib/etcd-hooks";

/// The path of the cloud-config document that `etcd-cloudinit.service` gets as a systemd
/// credential.
pub(super) const DOCUMENT: &str = "/etc/credstore/etcd.cloud-config";

/// The file that stores the digest of `DOCUMENT` as it was last copied from the user-data. If the
/// digest no longer matches, `DOCUMENT` was edited on the host.
pub(super) const DOCUMENT_RECORD: &str = "/var/lib/etcd-cloudinit/document";

/// The copy of the user-data that was last applied at boot.
pub(super) const USER_DATA_COPY: &str = "/var/lib/etcd-cloudinit/user-data";

/// The file that lists the services for which `etcd-cloudinit` has set up announcers since boot,
/// one per line. A later run uses the list to remove obsolete announcers.
pub(super) const ANNOUNCE_RECORD: &str = "/run/etcd-cloudinit/announced";

/// The directory of the announcers' settings. `etcd-announce@NAME.service` reads `NAME.conf` from
/// it.
pub(super) const ANNOUNCE_DIRECTORY: &str = "/etc/etcd/announce.d/";

/// The directory from which systemd passes credentials to services.
pub(super) const CREDENTIAL_STORE: &str = "/etc/credstore/";

/// The directories besides `CREDENTIAL_STORE` that are searched for a credential, in case an
/// operator has moved it.
pub(super) const OTHER_CREDENTIAL_STORES: [&str; 2] =
    ["/etc/credstore.encrypted/", "/run/credstore/"];

/// The file that records the name and digest of each credential that `etcd-cloudinit` has written.
/// Later runs use it to tell whether the cloud-config or an operator has changed a credential. Like
/// the credentials, it survives reboots.
pub(super) const CREDENTIAL_RECORD: &str = "/etc/credstore/.etcd-cloudinit";

/// A marker file that exists while a run changes the host, so that the next run can detect an interruption.
pub(crate) const INCOMPLETE: &str = "/run/etcd-cloudinit/incomplete";

/// The required extension of hook files. A `.yml` file is not loaded as a hook.
pub(crate) const HOOK_EXTENSION: &str = ".yaml";

/// Returns the path of the drop-in that sets a service's environment variables.
pub(crate) fn variables(service: &str) -> String {
    format!("/run/systemd/system/{service}.d/20-cloudinit.conf")
}

/// Returns the path of the private file for a service's passwords. They cannot go into the
/// service's drop-ins, which are world-readable.
pub(crate) fn secrets(service: &str) -> String {
    format!("/run/etcd-cloudinit/{service}.env")
}

/// Returns the path of the copy of [`variables`] that outlasts a boot. Its name sorts earlier, so that it never hides
/// what the boot's document writes.
pub(super) fn kept_variables(service: &str) -> String {
    format!("/etc/systemd/system/{service}.d/19-cloudinit.conf")
}

/// Returns the path of the copy of [`secrets`] that outlasts a boot.
pub(super) fn kept_secrets(service: &str) -> String {
    format!("/var/lib/etcd-cloudinit/{service}.env")
}

/// Returns whether `path` is one of the records in which a run lists what it has written.
pub(super) fn is_record(path: &str) -> bool {
    [HOOK_RECORD, FILE_RECORD, ANNOUNCE_RECORD, CREDENTIAL_RECORD].contains(&path)
}

/// Returns whether `path` is in a directory from which systemd passes credentials to services.
pub(super) fn is_credential(path: &str) -> bool {
    let mut stores = [CREDENTIAL_STORE].iter().chain(&OTHER_CREDENTIAL_STORES);
    stores.any(|store| path.starts_with(store))
}

/// Returns `/etc/etcd/hooks.d/<name>.yaml`.
pub(crate) fn hook(name: &str) -> String {
    format!("{HOOK_DIRECTORY}{name}{HOOK_EXTENSION}")
}

/// Returns the path of the file that lets the host run hooks from keys, and the services of a site.
pub(super) fn opt_in() -> String {
    format!("{HOOK_DIRECTORY}{OPT_IN_FILE}")
}

/// Returns the place of an absolute `path` in the file system at `root`.
pub(super) fn below(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_below_the_root() {
        for (path, expected) in [
            ("relative/file", "/relative/file"),
            ("/a/../b/./file", "/b/file"),
            ("../../etc/climb", "/etc/climb"),
            ("//x//y", "/x/y"),
            ("", "/"),
            ("/..", "/"),
        ] {
            assert_eq!(clean(path), expected);
        }
    }
}
