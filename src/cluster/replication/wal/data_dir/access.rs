//! Whether this process may use a data directory.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;

use super::lock::LOCK_FILE;
use super::notes::NOTE_FILES;
use super::owner::is_closed_to;
use crate::wal::error::StorageError;
use crate::wal::identity::credentials::{KEY_FILE, KEY_FILE_COPY, KEY_FILE_NEXT};
use crate::wal::identity::successor::SUCCESSOR_FILES;
use crate::wal::identity::{MEMBER_FILE, MEMBER_FILE_COPY, MEMBER_FILE_NEXT};
use crate::wal::log::segment;
use crate::wal::snapshot;

/// Check that this process may read and write all files of the directory, before anything is changed.
///
/// # Errors
///
/// - [`StorageError::NotOurs`]: a file or folder belongs to another user.
/// - [`StorageError::NotADirectory`]: a part of the path is a file.
/// - [`StorageError::Io`]: the disk failed.
pub(crate) fn check_access(path: &Path) -> Result<(), StorageError> {
    let uid = nix::unistd::geteuid().as_raw();
    for folder_name in ["", segment::FOLDER, snapshot::FOLDER] {
        let folder = path.join(folder_name);
        if is_closed_to(&folder, uid) {
            return Err(StorageError::not_ours(path, &folder));
        }
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(StorageError::system(path, &folder, "read", error)),
        };
        for entry in entries {
            let file = entry
                .map_err(|error| StorageError::system(path, &folder, "read", error))?
                .path();
            let name = file.file_name().unwrap_or_default();
            let is_ours = match folder_name {
                "" => is_our_file(name),
                snapshot::FOLDER => is_our_snapshot(name),
                _ => true,
            };
            if is_ours && file.is_file() {
                OpenOptions::new()
                    .read(true)
                    .write(true)
                    .open(&file)
                    .map_err(|error| StorageError::system(path, &file, "open", error))?;
            }
        }
    }
    Ok(())
}

/// Returns whether a name begins with an index, unlike that of a backup which an operator has saved among the snapshots.
fn is_our_snapshot(name: &std::ffi::OsStr) -> bool {
    let parts = name.to_str().and_then(|name| name.split_once('-'));
    parts.is_some_and(|(index, _)| u64::from_str_radix(index, 16).is_ok())
}

fn is_our_file(name: &std::ffi::OsStr) -> bool {
    let ours = [
        LOCK_FILE,
        MEMBER_FILE,
        MEMBER_FILE_COPY,
        MEMBER_FILE_NEXT,
        KEY_FILE,
        KEY_FILE_COPY,
        KEY_FILE_NEXT,
    ];
    let ours = ours.iter().chain(&NOTE_FILES).chain(&SUCCESSOR_FILES);
    ours.into_iter().any(|ours| name == *ours)
}
