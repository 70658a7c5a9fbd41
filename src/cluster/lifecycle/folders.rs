//! Opens a data directory, and makes the durable changes from which a start builds etcd's layout in it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::Path;

use tracing::warn;

use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::is_of_earlier_release;
use oxetcd_system::config::layout::{GUARD_TEXT, REPLACED_PREFIX};
use oxetcd_system::host::Failure;
use oxetcd_system::host::atomic_file::sync_directory_of;
use oxetcd_system::host::systemd::sandbox;

/// Opens the data directory. The variables of etcd 3 apply to it from now on, unless it has data that ignores them.
pub(crate) fn open_directory(path: &Path) -> Result<DataDir, Failure> {
    let directory = open_unmarked(path)?;
    if !is_of_earlier_release(path) {
        directory.permit_etcd3_options()?;
    }
    Ok(directory)
}

/// Opens the data directory, with a hint if the service's sandbox makes it read-only.
pub(crate) fn open_unmarked(path: &Path) -> Result<DataDir, Failure> {
    DataDir::open(path).map_err(|error| {
        let hint = if error.is_refused() {
            sandbox::explain_read_only(path)
        } else {
            None
        };
        match hint {
            Some(hint) => Failure::Directory(format!("{error} ({hint})")),
            None => Failure::from(error),
        }
    })
}

/// Creates a file that keeps etcd from starting, unless `path` exists.
pub(crate) fn create_guard(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        file => {
            sync_directory_of(path)?;
            file?.write_all(GUARD_TEXT.as_bytes())
        }
    }
}

/// Returns whether two folders of ours have the same file `name`, or both lack it.
pub(crate) fn have_same(name: &str, first: &Path, second: &Path) -> bool {
    fs::read(first.join(name)).ok() == fs::read(second.join(name)).ok()
}

/// Renames `earlier`, a folder of ours that `live` replaces. Deletes it instead if it has only hard links to the files of `live`.
pub(crate) fn set_aside(root: &Path, earlier: &Path, live: &Path) -> Result<(), Failure> {
    let _lock = DataDir::lock(earlier)?;
    rename_replaced(root, earlier, live).map_err(cannot_move(earlier))
}

pub(crate) fn rename_replaced(root: &Path, earlier: &Path, live: &Path) -> io::Result<()> {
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

pub(crate) fn create_link(target: &str, path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    symlink(target, path)?;
    sync_directory_of(path)
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory_of(to)?;
    sync_directory_of(from)
}

pub(crate) fn cannot_move(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| format!("cannot move {}: {error}", path.display()).into()
}
