//! The durable changes from which a start builds etcd's layout of a data directory.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::Path;

use tracing::warn;

use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::layout::{ETCD_FOLDER, GUARD, REPLACED_PREFIX};
use oxetcd_system::host::Failure;
use oxetcd_system::host::atomic_file::sync_directory_of;

/// Makes etcd fail on this directory, as well as the scripts that read its `member/snap/db`.
pub(super) fn guard(root: &Path) -> io::Result<()> {
    create_link(GUARD, &root.join(ETCD_FOLDER).join("snap"))
}

/// Renames `earlier`, a folder of ours that `live` replaces. Deletes it instead if it has only hard links to the files of `live`.
pub(super) fn set_aside(root: &Path, earlier: &Path, live: &Path) -> Result<(), Failure> {
    let _lock = DataDir::lock(earlier)?;
    rename_replaced(root, earlier, live).map_err(cannot_move(earlier))
}

pub(super) fn rename_replaced(root: &Path, earlier: &Path, live: &Path) -> io::Result<()> {
    let now = jiff::Timestamp::now().as_nanosecond();
    let aside = root.join(format!("{REPLACED_PREFIX}{now}"));

    // Only hard links prove that nothing is lost, because a plain copy may lack the latest writes.
    let find_inode = |folder: &Path| {
        let lock = fs::metadata(folder.join("lock")).ok()?;
        Some((lock.dev(), lock.ino()))
    };
    let is_copy = find_inode(earlier).is_some_and(|inode| Some(inode) == find_inode(live));
    rename(earlier, &aside)?;

    if !is_copy || fs::remove_dir_all(&aside).is_err() {
        warn!(kept_in = %aside.display(), "the folder 'member' replaces the earlier data of this member");
    }
    Ok(())
}

pub(super) fn create_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub(super) fn create_link(target: &str, path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    symlink(target, path)?;
    sync_directory_of(path)
}

pub(super) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory_of(to)?;
    sync_directory_of(from)
}

pub(super) fn cannot_move(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| format!("cannot move {}: {error}", path.display()).into()
}
