//! Recognizes directories that contain files of another program. Only reads.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use super::aside::is_aside;
use super::lock::LOCK_FILE;
use super::notes::NOTE_FILES;
use crate::wal::disk::reserve::RESERVE_FILE;
use crate::wal::error::StorageError;
use crate::wal::identity::credentials::{KEY_FILE, KEY_FILE_COPY, KEY_FILE_NEXT};
use crate::wal::identity::successor::SUCCESSOR_FILES;
use crate::wal::identity::{MEMBER_FILE, MEMBER_FILE_COPY, MEMBER_FILE_MAGIC, MEMBER_FILE_NEXT};
use crate::wal::log::segment;
use crate::wal::snapshot;

/// The content of a new file system.
const HARMLESS: &str = "lost+found";

/// Check that a directory contains nothing but files of oxetcd. `names` is its whole content.
///
/// # Errors
///
/// [`StorageError::Foreign`]: it contains other files.
pub(crate) fn check(path: &Path, names: &[String]) -> Result<(), StorageError> {
    let foreign = |what: String| {
        let directory = path.display().to_string();
        Err(StorageError::Foreign { directory, what })
    };
    let export = "'etcdctl export --data-dir' reads their keys";
    let has = |name: &str| names.iter().any(|there| there == name);
    if path.join(MEMBER_FILE).is_dir() {
        return foreign(format!("files of etcd 2 or later (member/); {export}"));
    }
    if path.join("proxy").is_dir() {
        return foreign("files of a proxy of etcd 2 (proxy/)".to_owned());
    }
    if has("conf") && (has("log") || has("snapshot")) && !has(MEMBER_FILE) {
        return foreign(format!(
            "files of etcd 0.4 or earlier (conf, log, snapshot); {export}"
        ));
    }
    if has("standby_info") && !has(MEMBER_FILE) {
        return foreign("files of a standby of etcd 0.4 (standby_info)".to_owned());
    }
    if has(MEMBER_FILE) {
        if has(segment::FOLDER) || has_our_magic(&path.join(MEMBER_FILE)) {
            return Ok(());
        }
        return foreign(format!("a file {MEMBER_FILE:?} of another program"));
    }
    let ours = [
        LOCK_FILE,
        MEMBER_FILE_COPY,
        MEMBER_FILE_NEXT,
        KEY_FILE,
        KEY_FILE_COPY,
        KEY_FILE_NEXT,
        RESERVE_FILE,
        segment::FOLDER,
        snapshot::FOLDER,
        super::MIGRATION_FOLDER,
        super::ORIGINAL_FOLDER,
        HARMLESS,
    ];
    match names
        .iter()
        .find(|name| !ours.contains(&name.as_str()) && !is_side_file(name) && !is_aside(name))
    {
        Some(other) => foreign(format!("{other:?}, which is a file of another program")),
        None => Ok(()),
    }
}

/// Whether a file is one that may be there without a member.
fn is_side_file(name: &str) -> bool {
    NOTE_FILES.contains(&name) || SUCCESSOR_FILES.contains(&name)
}

/// Whether a file starts like a member file. Also true if it cannot be read, which is a different error.
fn has_our_magic(file: &Path) -> bool {
    let mut begin = Vec::new();
    let length = MEMBER_FILE_MAGIC.len() as u64;
    match File::open(file).and_then(|file| file.take(length).read_to_end(&mut begin)) {
        Ok(_) => begin == MEMBER_FILE_MAGIC.as_bytes(),
        Err(_) => true,
    }
}
