//! The reserve: a file of zeros whose space is given up when a small file cannot be replaced because the disk is full.
//!
//! A start does not depend on it, because the freed blocks may go to another process, or to the share that ext4 keeps for
//! root. The log has a reserve of its own: the next segment, which is always preallocated.

use std::io;

use super::{Disk, DiskFile, remove_if_there};
use crate::wal::log::preallocated;

/// The reserve's name.
pub(crate) const RESERVE_FILE: &str = "reserve";

/// Its length, in bytes: enough for all small files of the directory at the same time.
pub(crate) const RESERVE_BYTES: u64 = 1 << 20;

/// Give up the reserve. Returns whether there was one.
pub(crate) fn release<D: Disk>(disk: &D) -> io::Result<bool> {
    match disk.remove(RESERVE_FILE) {
        // Some file systems reuse the space only after the removal is durable.
        Ok(()) => disk.sync_folder("").map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

/// Make the reserve whole. If the disk is full, it gets what there is.
pub(crate) fn fill<D: Disk>(disk: &D) {
    if let Err(error) = try_fill(disk) {
        tracing::debug!(%error, "the reserve is not complete");
    }
}

fn try_fill<D: Disk>(disk: &D) -> io::Result<()> {
    let mut file = match disk.open(RESERVE_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => disk.create(RESERVE_FILE)?,
        opened => opened?,
    };
    let mut length = file.length()?;
    if length > RESERVE_BYTES {
        remove_if_there(disk, RESERVE_FILE)?;
        file = disk.create(RESERVE_FILE)?;
        length = 0;
    }
    preallocated::fill(file, length, RESERVE_BYTES).map(|_| ())
}
