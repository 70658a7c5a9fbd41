//! The directories that hold a host's configuration.

use std::path::Path;

/// The usual directory of `hooks.d`, `announce.d`, `client.conf` and `default-api`. etcd keeps its own files there too.
pub const SHARED_DIRECTORY: &str = "/etc/etcd";

/// The directory that takes the place of [`SHARED_DIRECTORY`] if it exists, for hosts on which that is not root's.
pub const SEPARATE_DIRECTORY: &str = "/etc/oxetcd";

/// The entries that are read from only one of the two directories.
const ENTRIES: [&str; 4] = ["hooks.d", "announce.d", "client.conf", "default-api"];

/// Returns the directory that is in use in the file system at `root`.
///
/// The choice depends only on `/etc`, so the owner of [`SHARED_DIRECTORY`] cannot bring its own files into use.
pub fn find_directory_in_use(root: &Path) -> &'static str {
    let separate = root.join(SEPARATE_DIRECTORY.trim_start_matches('/'));
    if separate.is_dir() {
        SEPARATE_DIRECTORY
    } else {
        SHARED_DIRECTORY
    }
}

/// Returns why a file at `path` would have no effect in the file system at `root`, if it is in the directory that is out of use.
pub fn explain_unread(root: &Path, path: &Path) -> Option<String> {
    let inside = path.strip_prefix(SHARED_DIRECTORY).ok()?;
    let is_replaced = ENTRIES.iter().any(|entry| inside.starts_with(entry));
    if !is_replaced || find_directory_in_use(root) == SHARED_DIRECTORY {
        return None;
    }

    Some(format!(
        "nothing reads it while {SEPARATE_DIRECTORY} exists; write it there instead, or give {SHARED_DIRECTORY} to root, \
         move the files back, and remove {SEPARATE_DIRECTORY}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_replaced_entries_are_unread() {
        let root = tempfile::tempdir().expect("a directory");
        let is_unread = |path: &str| explain_unread(root.path(), Path::new(path)).is_some();
        assert!(!is_unread("/etc/etcd/hooks.d/a.yaml"));

        std::fs::create_dir_all(root.path().join("etc/oxetcd")).expect("a directory");
        for (path, expected) in [
            ("/etc/etcd/hooks.d/a.yaml", true),
            ("/etc/etcd/announce.d/web.conf", true),
            ("/etc/etcd/client.conf", true),
            ("/etc/etcd/default-api", true),
            ("/etc/etcd/client.conf.j2", false),
            ("/etc/etcd/etcd.conf", false),
            ("/etc/oxetcd/hooks.d/a.yaml", false),
        ] {
            assert_eq!(is_unread(path), expected, "{path}");
        }
    }
}
