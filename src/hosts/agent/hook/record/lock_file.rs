//! Creates lock files that only their owner can open. `flock` needs only read access, so a
//! world-readable lock file would let any user block a hook.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, TryLockError};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use oxetcd_base::util::file_lock::FileLock;

use super::error::StateError;

/// An exclusive lock on a state file, released on drop.
pub(crate) struct Lock {
    _file: FileLock,
}

impl Lock {
    /// Locks the state file at `path`, using the lock file `<path>.lock`.
    ///
    /// # Errors
    ///
    /// [`StateError::Lock`] if the lock file cannot be opened, [`StateError::InUse`] if another process has the lock.
    pub(crate) fn take(path: &Path) -> Result<Self, StateError> {
        let mut lock_path = OsString::from(path);
        lock_path.push(".lock");

        match lock(Path::new(&lock_path)) {
            Ok(file) => Ok(Self { _file: file }),
            Err(TryLockError::WouldBlock) => Err(StateError::InUse(path.to_owned())),
            Err(TryLockError::Error(error)) => Err(StateError::Lock(lock_path.into(), error)),
        }
    }
}

/// Locks a file, and creates it if necessary. The lock lasts until the returned guard is dropped.
///
/// # Errors
///
/// [`TryLockError::WouldBlock`] if another process has the lock, and otherwise the system's error.
pub(crate) fn lock(path: &Path) -> Result<FileLock, TryLockError> {
    let mut has_replaced = false;

    loop {
        let opened = File::options()
            .append(true)
            .create(true)
            .mode(0o600)
            .open(path);
        let file = opened.map_err(TryLockError::Error)?;
        let metadata = file.metadata().map_err(TryLockError::Error)?;
        let locked = file.try_lock();

        // Replace a lock file that other users can open, because they could block the hook.
        let is_exposed = metadata.mode() & 0o077 != 0 && !has_replaced;
        let must_replace = is_exposed && (locked.is_ok() || is_held_by_reader(&metadata));

        // Retry if another process has replaced the file since it was opened, because a lock on the old file is useless.
        if !has_file_at(path, &metadata) {
            continue;
        }
        if !must_replace {
            return locked.map(|()| FileLock::new(file));
        }

        // Remove the file, because `chmod` does not affect descriptors that are already open.
        fs::remove_file(path).map_err(TryLockError::Error)?;
        // Replace it only once, to avoid an endless loop on a file system that ignores modes.
        has_replaced = true;
    }
}

fn has_file_at(path: &Path, file: &Metadata) -> bool {
    fs::metadata(path).is_ok_and(|found| found.dev() == file.dev() && found.ino() == file.ino())
}

/// Returns whether the lock's holder opened the file read-only, according to `/proc`. Such a holder
/// is not a hook, because hooks always open the file for writing.
fn is_held_by_reader(file: &Metadata) -> bool {
    let list = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten();
    let processes = list(Path::new("/proc")).filter(|entry| !entry.path().is_symlink());

    // Separate writers from readers. A descriptor's `/proc` symlink has the write bit only if the
    // file was opened for writing.
    let (writers, readers): (Vec<Metadata>, Vec<Metadata>) = processes
        .flat_map(|process| list(&process.path().join("fd")))
        .filter(|descriptor| has_file_at(&descriptor.path(), file))
        .filter_map(|descriptor| descriptor.metadata().ok())
        .partition(|link| link.mode() & 0o200 != 0);
    // The caller is one writer. If there is no other, a reader must hold the lock.
    writers.len() == 1 && !readers.is_empty()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_descriptor_that_a_child_has_inherited_does_not_keep_the_lock() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("lock");
        let held = lock(&path).expect("the lock");
        let _inherited = held.file().try_clone().expect("a duplicate");
        assert!(matches!(lock(&path), Err(TryLockError::WouldBlock)));

        drop(held);
        assert!(lock(&path).is_ok());
    }

    #[test]
    fn the_lock_of_an_earlier_release_is_respected() {
        let earlier = tempfile::NamedTempFile::new().expect("a file");
        let path = earlier.path();
        fs::set_permissions(path, fs::Permissions::from_mode(0o644)).expect("a mode");
        let reader = File::open(path).expect("a reader");

        earlier.as_file().lock().expect("the lock");
        assert!(matches!(lock(path), Err(TryLockError::WouldBlock)));

        earlier.as_file().unlock().expect("a release");
        let held = lock(path).expect("the lock");
        assert_eq!(
            held.file().metadata().expect("a mode").mode() & 0o777,
            0o600
        );
        assert!(matches!(lock(path), Err(TryLockError::WouldBlock)));
        assert!(
            reader.try_lock().is_ok(),
            "the reader has only the old file"
        );
    }
}
