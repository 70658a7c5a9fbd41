//! Freeing the space of removed files in the background.
//!
//! The kernel frees a removed file when it is closed, all at once. A file system that discards free blocks then keeps the disk
//! busy, and the log waits. So one thread shortens such files step by step, with pauses.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// The space freed in one step, in bytes.
const STEP_BYTES: u64 = 2 << 20;

/// The pause after a step, as a multiple of the time that the step took.
const PAUSE_FACTOR: u32 = 3;

/// The longest pause: a step may have waited for a stalled disk.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// The length of the queue. Each file holds a file descriptor.
const FILES_MAX: usize = 16;

/// The files that wait for the thread.
static QUEUE: LazyLock<SyncSender<File>> = LazyLock::new(|| {
    let (queue, files) = sync_channel(FILES_MAX);
    let run = move || {
        for file in files {
            // After an error, closing the file frees the rest.
            let _ = shorten(&file, thread::sleep);
        }
    };
    // Without the thread, the queue refuses all files.
    let _ = thread::Builder::new().name("reclaim".to_owned()).spawn(run);
    queue
});

/// Free a file that is open for writing. Its removal must be durable, or a crash could bring it back truncated. If too many
/// files wait, it is freed at once.
pub(crate) fn free(file: File) {
    drop(QUEUE.try_send(file));
}

/// Keep the content of a file for as long as this handle is open, even if the file is removed.
pub(crate) fn protect(file: &File) {
    // Without locks nothing is truncated. A file that is already being freed fails the checks of its reader.
    let _ = file.try_lock_shared();
}

/// Truncate a file in steps, unless it is [protected](protect) or has another name, such as a hard link in a backup.
fn shorten(file: &File, mut pause: impl FnMut(Duration)) -> io::Result<()> {
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 || file.try_lock().is_err() {
        return Ok(());
    }
    for step in (0..metadata.len().div_ceil(STEP_BYTES)).rev() {
        let started = Instant::now();
        file.set_len(step * STEP_BYTES)?;
        pause(PAUSE_MAX.min(started.elapsed() * PAUSE_FACTOR));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::wal::{Disk, RealDisk};

    /// Remove a file after `keep` has seen it. Returns its length after each step.
    fn lengths<T>(keep: impl FnOnce(&RealDisk) -> T) -> Vec<u64> {
        let folder = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::new(folder.path());
        let file = File::create(folder.path().join("old")).expect("a file");
        file.set_len(2 * STEP_BYTES + 1).expect("space");
        let _kept = keep(&disk);
        disk.remove("old").expect("it exists");
        let mut lengths = Vec::new();
        let note = |_| lengths.push(file.metadata().expect("it is open").len());
        shorten(&file, note).expect("a working disk");
        lengths
    }

    #[test]
    fn a_removed_file_is_freed_in_steps() {
        assert_eq!(lengths(|_| ()), [2 * STEP_BYTES, STEP_BYTES, 0]);
    }

    #[test]
    fn a_file_that_is_being_read_keeps_its_content() {
        assert!(lengths(|disk| disk.open("old").expect("it exists")).is_empty());
    }

    #[test]
    fn a_file_with_another_name_keeps_its_content() {
        let link = |disk: &RealDisk| fs::hard_link(disk.path_of("old"), disk.path_of("backup"));
        assert!(lengths(link).is_empty());
    }
}
