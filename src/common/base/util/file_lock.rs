//! A guard that releases an `flock` as soon as it is dropped.
//!
//! Closing the file is not enough. A child process shares all descriptors of its parent between
//! `fork` and `exec`, so the lock would stay while any other thread is starting a command.

use std::fs::File;

/// A locked file, which is unlocked on drop.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Takes ownership of a file that the caller locks. A file without a lock is only closed on drop.
    pub fn new(locked: File) -> Self {
        Self(locked)
    }

    pub fn file(&self) -> &File {
        &self.0
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Ignore an error, because closing the last descriptor releases the lock too.
        let _ = self.0.unlock();
    }
}
