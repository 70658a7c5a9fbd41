//! The files of the host that a plan writes, and the cleaning of paths.

/// The addresses of the host, for other programs.
pub const ENVIRONMENT: &str = "/etc/environment";

/// The host names.
pub const HOSTS: &str = "/etc/hosts";

/// The options of flannel.
pub const FLANNEL_OPTIONS: &str = "/run/flannel/options.env";

/// The record of the hooks that earlier runs wrote.
pub const HOOK_RECORD: &str = "/var/lib/etcd-cloudinit/hooks";

/// The hook files and templates that earlier runs wrote for `write_files`: a JSON object of their contents by path.
pub(super) const FILE_RECORD: &str = "/var/lib/etcd-cloudinit/files";

/// The directory of the hook files.
pub(super) const HOOK_DIRECTORY: &str = "/etc/etcd/hooks.d/";

/// The document that `etcd-cloudinit.service` gets as a credential.
pub(super) const DOCUMENT: &str = "/etc/credstore/etcd.cloud-config";

/// The digest that [`DOCUMENT`] had when it last was a copy of the document in the user-data.
pub(super) const DOCUMENT_RECORD: &str = "/var/lib/etcd-cloudinit/document";

/// The names of the services that earlier runs announced since the boot, one on each line.
pub(super) const ANNOUNCE_RECORD: &str = "/run/etcd-cloudinit/announced";

/// The directory of the files that `etcd-announce@.service` reads.
pub(super) const ANNOUNCE_DIRECTORY: &str = "/etc/etcd/announce.d/";

/// The directory from which systemd passes credentials to services.
pub(super) const CREDENTIAL_STORE: &str = "/etc/credstore/";

/// The other directories to which an operator may have moved a credential.
pub(super) const OTHER_CREDENTIAL_STORES: [&str; 2] =
    ["/etc/credstore.encrypted/", "/run/credstore/"];

/// The name and the digest of each credential that earlier runs wrote. It lasts as long as these do.
pub(super) const CREDENTIAL_RECORD: &str = "/etc/credstore/.etcd-cloudinit";

/// Exists while a run changes the host. If a run ends early, the next one finds it.
pub const INCOMPLETE: &str = "/run/etcd-cloudinit/incomplete";

/// The extension of a hook's file.
pub const HOOK_EXTENSION: &str = ".yaml";

/// The drop-in that sets the variables of a service.
pub fn variables(service: &str) -> String {
    format!("/run/systemd/system/{service}.d/20-cloudinit.conf")
}

/// The file with the passwords among the variables of a service: every user can read its drop-ins.
pub fn secrets(service: &str) -> String {
    format!("/run/etcd-cloudinit/{service}.env")
}

/// The file of a hook.
pub fn hook(name: &str) -> String {
    format!("{HOOK_DIRECTORY}{name}{HOOK_EXTENSION}")
}

/// An absolute path without `.` and `..`, which never leads above `/`.
pub(super) fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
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
