//! Replaces a small file as a whole.

use std::io;
use std::sync::{Mutex, PoisonError};

use super::reserve;
use super::{Disk, DiskFile, is_full, remove_if_there};

/// Held while a file is replaced: two threads may replace the same one, and would write it under the same name.
static REPLACING: Mutex<()> = Mutex::new(());

/// Replace a file of the directory itself by `bytes`, durably and atomically. `next` is the name under which it
/// is written. On a full disk the space of the reserve is used.
pub(crate) fn replace<D: Disk>(disk: &D, name: &str, next: &str, bytes: &[u8]) -> io::Result<()> {
    let _alone = REPLACING.lock().unwrap_or_else(PoisonError::into_inner);
    match try_replace(disk, name, next, bytes) {
        Err(error) if is_full(&error) && reserve::release(disk)? => {
            let replaced = try_replace(disk, name, next, bytes);
            reserve::fill(disk);
            replaced
        }
        replaced => replaced,
    }
}

fn try_replace<D: Disk>(disk: &D, name: &str, next: &str, bytes: &[u8]) -> io::Result<()> {
    remove_if_there(disk, next)?;
    let mut file = disk.create(next)?;
    file.write_at(0, bytes)?;
    file.sync()?;
    disk.rename(next, name)?;
    disk.sync_folder("")
}

#[cfg(test)]
mod tests {
    use std::thread;

    use crate::wal::{Note, RealDisk};

    #[test]
    fn threads_that_replace_the_same_file_do_not_disturb_each_other() {
        let folder = tempfile::tempdir().expect("a folder");
        let save = |byte: u8| {
            let disk = RealDisk::new(folder.path());
            for _ in 0..200 {
                Note::Members.save(&disk, &[byte; 100]).expect("saved");
            }
        };
        thread::scope(|scope| {
            for byte in [1, 2] {
                scope.spawn(move || save(byte));
            }
        });
        let saved = Note::Members.load(&RealDisk::new(folder.path()));
        let saved = saved.expect("readable").expect("there");
        assert!([1, 2].map(|byte| vec![byte; 100]).contains(&saved));
    }
}
