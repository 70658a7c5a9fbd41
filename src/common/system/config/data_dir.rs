//! The place of a member's files in a data directory that etcd 3 may have used.

use std::fs::{self, DirEntry};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::layout::{
    ETCD_FOLDER, INNER_FOLDER, INNER_GUARD, OWN_FOLDER, REPLACED_PREFIX, STAGED_FOLDER,
    has_outer_folder, is_guard,
};

/// The data directory that `etcd.service` sets.
pub const UNIT_DATA_DIR: &str = "/var/lib/etcd";

/// The directory of Debian's etcd within [`UNIT_DATA_DIR`].
const DEBIAN_FOLDER: &str = "default";

/// The file by which a directory of ours permits the variables of etcd 3.
pub(crate) const ETCD3_MARKER: &str = "etcd3-options";

/// The file of a directory that was restored without [`ETCD3_MARKER`], until its first start.
pub(crate) const RESTORED_MARKER: &str = "restored";

/// The files of etcd, which are only read until the switch has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdFiles {
    /// The directory that has `member/snap`.
    pub data_dir: PathBuf,
    /// The directory of the log: `wal-dir`, or `member/wal` in `data_dir`.
    pub wal_dir: PathBuf,
}

/// The content of a configured data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataLocation {
    /// The directory of our files, which may not exist yet.
    pub own: PathBuf,
    /// The directory with etcd's layout that `own` is within, or else `own` itself.
    pub root: PathBuf,
    /// The files of etcd, if they exist.
    pub etcd_files: Option<EtcdFiles>,
}

impl DataLocation {
    pub(crate) fn is_nested(&self) -> bool {
        self.own != self.root
    }
}

/// Finds our files and etcd's, given the options `data-dir` and `wal-dir`.
pub fn locate_data(configured: &Path, wal_dir: Option<&Path>) -> DataLocation {
    locate(configured, wal_dir, Path::new(UNIT_DATA_DIR))
}

/// Tells whether oxetcd has used a directory, or the operator permits it to.
pub(crate) fn is_claimed(directory: &Path) -> bool {
    let names = ["lock", "member", "ignore-etcd"];
    names.iter().any(|name| directory.join(name).is_file())
}

/// Tells whether a release that ignored the variables of etcd 3, or a restore, has left data here, and nobody has opted in.
pub fn is_of_earlier_release(directory: &Path) -> bool {
    let files = ["member", "member.copy", "members", "standby"];
    let folders = ["aside-", "before-upgrade", "upgrade.partial"];
    let is_aside = |entry: DirEntry| {
        let name = entry.file_name();
        folders
            .iter()
            .any(|start| name.to_string_lossy().starts_with(start))
    };
    let has_data =
        files.iter().any(|name| directory.join(name).is_file()) || list(directory).any(is_aside);
    has_data && !directory.join(ETCD3_MARKER).exists()
}

/// Tells whether our directory has a snapshot, as that of every member does.
pub fn has_snapshot(directory: &Path) -> bool {
    list(&directory.join("snap")).any(|entry| entry.path().extension() == Some("snap".as_ref()))
}

/// Tells whether our directory is known to have neither a member nor a standby.
pub(crate) fn is_unused(directory: &Path) -> bool {
    let has = |name: &&str| directory.join(name).exists();
    match fs::read_dir(directory) {
        Ok(_) => !has_snapshot(directory) && !["members", "standby"].iter().any(has),
        Err(error) => error.kind() == ErrorKind::NotFound,
    }
}

fn list(directory: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

/// Tells whether an entry is a folder `member` or ours under another name, or the folder with the certificates of its `auto-tls`.
fn is_leftover(entry: DirEntry) -> bool {
    let name = entry.file_name();
    name == "fixtures"
        || name.to_string_lossy().starts_with(REPLACED_PREFIX)
        || entry.path().join("snap/db").is_file()
        // A restore creates the folder `member` with its guard, also where etcd has never run.
        || name != ETCD_FOLDER && is_guard(&entry.path().join("snap"))
}

/// Tells whether a data directory has files of etcd, or what is left of them.
pub(crate) fn has_traces_of_etcd(directory: &Path) -> bool {
    list(directory).any(is_leftover)
}

fn locate(configured: &Path, wal_dir: Option<&Path>, of_unit: &Path) -> DataLocation {
    let nested = |directory: &Path, is_of_etcd: bool| {
        let staged = directory.join(STAGED_FOLDER);
        if staged.is_dir() {
            return Some(DataLocation {
                own: staged,
                root: directory.to_owned(),
                etcd_files: None,
            });
        }

        let member = directory.join(ETCD_FOLDER);
        let (inner, outer) = (directory.join(INNER_FOLDER), directory.join(OWN_FOLDER));
        let has_outer = has_outer_folder(directory);
        let was_of_etcd =
            || !is_claimed(directory) && (is_of_etcd || has_traces_of_etcd(directory));
        let is_nested = member.is_dir() || !member.exists() && (has_outer || was_of_etcd());

        let has_etcd_files = member.is_dir() && !is_guard(&directory.join(INNER_GUARD));
        is_nested.then(|| DataLocation {
            own: if has_outer && !inner.is_dir() {
                outer
            } else {
                inner
            },
            root: directory.to_owned(),
            etcd_files: has_etcd_files.then(|| EtcdFiles {
                data_dir: directory.to_owned(),
                wal_dir: wal_dir.map_or_else(|| member.join("wal"), Path::to_owned),
            }),
        })
    };
    let of_debian = || {
        let may_be_debian = configured == of_unit && !is_claimed(configured);
        let folder = configured.join(DEBIAN_FOLDER);
        nested(&folder, folder.is_dir()).filter(|_| may_be_debian)
    };
    nested(configured, false)
        .or_else(of_debian)
        .unwrap_or_else(|| DataLocation {
            own: configured.to_owned(),
            root: configured.to_owned(),
            etcd_files: None,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns our directory and etcd's, relative to a directory with these entries; a final `/` makes a directory.
    fn locate_among(entries: &[&str], is_of_unit: bool) -> (String, Option<String>) {
        let temporary = tempfile::tempdir().expect("a directory");
        let root = temporary.path();
        for entry in entries {
            let path = root.join(entry);
            if entry.ends_with('/') {
                fs::create_dir_all(path).expect("created");
            } else {
                fs::write(path, "").expect("written");
            }
        }
        let of_unit = if is_of_unit { root } else { Path::new("/none") };
        let found = locate(root, None, of_unit);
        let relative = |path: &Path| {
            path.strip_prefix(root)
                .expect("below")
                .display()
                .to_string()
        };
        let etcd = found.etcd_files.map(|files| {
            assert_eq!(files.wal_dir, files.data_dir.join("member/wal"));
            relative(&files.data_dir)
        });
        (relative(&found.own), etcd)
    }

    #[test]
    fn our_files_are_nested_only_where_etcd_was() {
        let cases: [(&[&str], bool, &str, Option<&str>); 15] = [
            (&["fixtures/"], false, "member/oxetcd", None),
            (&["old/snap/", "old/snap/db"], false, "member/oxetcd", None),
            (&["default/"], true, "default/member/oxetcd", None),
            (&[], true, "", None),
            (&["member"], true, "", None),
            (&["member", "oxetcd/"], true, "", None),
            (&["member/"], false, "member/oxetcd", Some("")),
            (&["member/", "oxetcd/"], false, "oxetcd", Some("")),
            (
                &["member/oxetcd/", "oxetcd/"],
                false,
                "member/oxetcd",
                Some(""),
            ),
            (&["oxetcd/"], false, "oxetcd", None),
            (
                &["default/member/"],
                true,
                "default/member/oxetcd",
                Some("default"),
            ),
            (&["default/oxetcd/"], true, "default/oxetcd", None),
            (&["default/member/"], false, "", None),
            (&["default/member/", "ignore-etcd"], true, "", None),
            (&["default/member/", "member"], true, "", None),
        ];
        for (entries, is_of_unit, own, etcd) in cases {
            let wanted = (own.to_owned(), etcd.map(str::to_owned));
            assert_eq!(locate_among(entries, is_of_unit), wanted, "{entries:?}");
        }
    }
}
