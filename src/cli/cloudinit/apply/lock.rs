//! An exclusive lock that serializes runs of `etcd-cloudinit`. Concurrent runs would plan from the same state and overwrite
//! each other's changes.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::fcntl::OFlag;

use oxetcd_base::util::file_lock::FileLock;
use oxetcd_system::host::stderr;

/// The directory of the lock file when `--root` is not given. The file is private to the superuser,
/// so that other users cannot hold the lock.
const DIRECTORY: &str = "run/etcd-cloudinit";

/// The lock file used with `--root`. It is removed after the run, so that it does not stay in the
/// system image that is being built.
const TEMPORARY_FILE: &str = ".etcd-cloudinit.lock";

/// The file lock that prevents concurrent runs of `etcd-cloudinit`. It is released on drop.
pub(super) struct RunLock {
    _lock: FileLock,
    /// The lock file to remove on drop, if it is temporary.
    temporary: Option<PathBuf>,
}

impl Drop for RunLock {
    fn drop(&mut self) {
        if let Some(path) = &self.temporary {
            let _ = fs::remove_file(path);
        }
    }
}

/// Waits for and takes the lock that prevents concurrent runs of `etcd-cloudinit`.
///
/// # Errors
///
/// The lock file cannot be created, opened or locked.
pub(super) fn take(root: &Path, is_host: bool) -> io::Result<RunLock> {
    let file = if is_host {
        let directory = root.join(DIRECTORY);
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(&directory)?;
        open(&directory.join("lock"))?
    } else {
        match take_temporary(root.join(TEMPORARY_FILE)) {
            // If `root` is not writable, lock the directory itself instead of a lock file. The run
            // can still succeed if it writes only to subdirectories.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
                ) =>
            {
                File::open(root)?
            }
            result => return result,
        }
    };

    Ok(RunLock {
        _lock: wait_for_lock(file)?,
        temporary: None,
    })
}

fn take_temporary(path: PathBuf) -> io::Result<RunLock> {
    loop {
        let lock = wait_for_lock(open(&path)?)?;

        // Retry if the previous holder has unlinked the file. A lock on an unlinked file would not exclude a process that
        // creates a new file at the same path.
        let inode = lock.file().metadata()?.ino();
        if fs::symlink_metadata(&path).is_ok_and(|current| current.ino() == inode) {
            return Ok(RunLock {
                _lock: lock,
                temporary: Some(path),
            });
        }
    }
}

fn wait_for_lock(file: File) -> io::Result<FileLock> {
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            stderr::line(format_args!(
                "etcd-cloudinit: another run is in progress; waiting for it to end"
            ));
            file.lock()?;
        }
        Err(TryLockError::Error(error)) => return Err(error),
    }
    Ok(FileLock::new(file))
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(OFlag::O_NOFOLLOW.bits())
        .open(path)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn the_lock_ends_although_a_child_has_its_descriptor() {
        let root = tempfile::tempdir().expect("a directory");
        let path = root.path().join("lock");
        let file = open(&path).expect("a file");
        let _inherited = file.try_clone().expect("a descriptor");

        drop(wait_for_lock(file).expect("the lock"));
        open(&path).expect("a file").try_lock().expect("unlocked");
    }

    #[test]
    fn the_second_waits_for_the_first() {
        let root = tempfile::tempdir().expect("a directory");
        for is_host in [true, false] {
            let first = take(root.path(), is_host).expect("the lock");
            let (sender, receiver) = mpsc::channel();
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    let second = take(root.path(), is_host).expect("the lock");
                    sender.send("second").expect("a receiver");
                    drop(second);
                });
                let name = if is_host {
                    "run/etcd-cloudinit/lock"
                } else {
                    ".etcd-cloudinit.lock"
                };
                let other = File::open(root.path().join(name)).expect("it is there");
                assert_eq!(other.metadata().expect("a mode").mode() & 0o077, 0);

                let taken = other.try_lock();
                assert!(matches!(taken, Err(TryLockError::WouldBlock)));
                assert!(receiver.try_recv().is_err());
                drop(first);
                assert_eq!(receiver.recv(), Ok("second"));
            });
        }
        assert!(!root.path().join(TEMPORARY_FILE).exists());
    }
}
