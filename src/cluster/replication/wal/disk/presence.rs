//! Detects that the log has lost its path. Writes and syncs of an open file succeed after it was deleted or moved, but no
//! later start would find them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{AtFlags, CWD, StatxFlags, makedev, statx};

/// The path and the inode of an open file.
#[derive(Debug)]
pub struct Location {
    path: PathBuf,
    inode: (u64, u64),
}

/// The location of the segment that is being written, for all threads that check it.
#[derive(Debug, Default)]
pub(crate) struct Presence(Mutex<Option<Location>>);

/// A log that is no longer at its path.
#[derive(Debug, thiserror::Error)]
#[error("the data directory was deleted, emptied, moved or replaced: {}: {cause}", .path.display())]
pub struct Vanished {
    pub(in crate::wal) path: PathBuf,
    pub(in crate::wal) cause: io::Error,
}

impl Location {
    /// Returns the location of `file`, which was opened at `path`.
    pub(super) fn of(file: &File, path: PathBuf) -> io::Result<Self> {
        let metadata = file.metadata()?;
        let inode = (metadata.dev(), metadata.ino());
        Ok(Self { path, inode })
    }

    /// Truncates the file to `length` bytes. Its next sync makes that durable.
    pub(in crate::wal) fn truncate(&self, length: u64) -> io::Result<()> {
        File::options()
            .write(true)
            .open(&self.path)?
            .set_len(length)
    }
}

impl Presence {
    /// Watches this file from now on. It must stay open, so that no other file gets its inode.
    pub(in crate::wal) fn watch(&self, location: Option<Location>) {
        *self.lock() = location;
    }

    /// Checks that the path still leads to the file.
    ///
    /// # Errors
    ///
    /// [`Vanished`]: it leads to another file, or to none.
    pub(crate) fn check(&self) -> Result<(), Vanished> {
        // Held during the lookup: after a change of segments, the old one may be recycled.
        let location = self.lock();
        let Some(Location { path, inode }) = &*location else {
            return Ok(());
        };
        let cause = match read_inode(path) {
            Ok(found) if found == *inode => return Ok(()),
            Ok(_) => io::Error::other("not the file that this member writes"),
            Err(error) if is_unreachable(&error) => error,
            // A failing disk is reported by writes and syncs, and a changed permission loses no data.
            Err(_) => return Ok(()),
        };
        let path = path.clone();
        Err(Vanished { path, cause })
    }

    /// Checks that the directory of the log has a file or folder with this name.
    pub(in crate::wal) fn find(&self, name: &str) -> Result<(), Vanished> {
        let location = self.lock();
        let directory = (location.as_ref()).and_then(|log| log.path.ancestors().nth(2));
        let Some(path) = directory.map(|directory| directory.join(name)) else {
            return Ok(());
        };
        match fs::metadata(&path) {
            Err(cause) if is_unreachable(&cause) => Err(Vanished { path, cause }),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Location>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the device and the inode at `path`, without asking for timestamps: from Linux 6.13 on, that makes the next
/// write update the inode.
fn read_inode(path: &Path) -> io::Result<(u64, u64)> {
    match statx(CWD, path, AtFlags::empty(), StatxFlags::INO) {
        Ok(found) => Ok((
            makedev(found.stx_dev_major, found.stx_dev_minor),
            found.stx_ino,
        )),
        // Old kernels and some sandboxes lack the call.
        Err(_) => fs::metadata(path).map(|found| (found.dev(), found.ino())),
    }
}

fn is_unreachable(error: &io::Error) -> bool {
    use io::ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(
        error.kind(),
        NotFound | NotADirectory | StaleNetworkFileHandle
    )
}
