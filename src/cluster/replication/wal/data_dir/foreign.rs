//! Recognizes directories that contain files of another program. Only reads.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use oxetcd_system::host::LOST_AND_FOUND;

use super::aside::is_aside;
use super::lock::LOCK_FILE;
use super::notes::{
    ENROLMENT_FILE, NOTE_FILES, TAKEOVER_FILE, TAKEOVER_FILE_NEXT, TAKEOVER_FILE_RETIRED,
};
use crate::wal::disk::reserve::RESERVE_FILE;
use crate::wal::error::StorageError;
use crate::wal::identity::credentials::{KEY_FILE, KEY_FILE_COPY, KEY_FILE_NEXT};
use crate::wal::identity::successor::SUCCESSOR_FILES;
use crate::wal::identity::{MEMBER_FILE, MEMBER_FILE_COPY, MEMBER_FILE_MAGIC, MEMBER_FILE_NEXT};
use crate::wal::log::segment;
use crate::wal::snapshot;

/// The file by which the operator permits a member beside the data of another etcd.
const IGNORE_ETCD: &str = "ignore-etcd";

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
    // That file keeps etcd from starting on a folder `member` of ours.
    if path.join(MEMBER_FILE).join(snapshot::FOLDER).is_file() {
        return foreign("the data of a member (member/)".to_owned());
    }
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
    if has_etcd_log(&path.join(segment::FOLDER)) {
        return foreign(format!("the log of etcd 2 or later ({}/)", segment::FOLDER));
    }
    let is_etcd = |name: &str| path.join(name).join(MEMBER_FILE).is_dir();
    let mut others = names
        .iter()
        .filter(|name| !is_own(name) && ![LOST_AND_FOUND, IGNORE_ETCD].contains(&name.as_str()));

    // A worker or a standby has no member file. Like a member, it must still start if somebody has saved a file here.
    let is_ours = has(LOCK_FILE) && ["members", "standby", ENROLMENT_FILE].into_iter().any(has);
    let is_tolerated = |name: &str| {
        if is_etcd(name) {
            has(IGNORE_ETCD)
        } else {
            is_ours
        }
    };
    match others.find(|name| !is_tolerated(name)) {
        Some(other) if is_etcd(other) => foreign(format!(
            "the data of etcd 2 or later in {other:?}; to start without its keys, create the file {IGNORE_ETCD} beside it"
        )),
        Some(other) => foreign(format!("{other:?}, which is a file of another program")),
        None => Ok(()),
    }
}

/// Returns whether a member, a standby or a worker writes an entry of this name.
fn is_own(name: &str) -> bool {
    let ours = [
        LOCK_FILE,
        MEMBER_FILE,
        MEMBER_FILE_COPY,
        MEMBER_FILE_NEXT,
        KEY_FILE,
        KEY_FILE_COPY,
        KEY_FILE_NEXT,
        RESERVE_FILE,
        TAKEOVER_FILE,
        TAKEOVER_FILE_NEXT,
        TAKEOVER_FILE_RETIRED,
        segment::FOLDER,
        snapshot::FOLDER,
        super::MIGRATION_FOLDER,
        super::ORIGINAL_FOLDER,
        super::ETCD3_MARKER,
        super::RESTORED_MARKER,
        super::DEFAULTS_FILE,
        super::GUARD_MARKER,
    ];
    ours.contains(&name)
        || super::copy::FOLDERS.contains(&name)
        || is_side_file(name)
        || is_aside(name)
}

/// Selects our entries among the `names` in `path`. etcd may have a folder `member` there, and its log in `wal`.
pub(super) fn select_own(path: &Path, mut names: Vec<String>) -> Vec<String> {
    names.retain(|name| match name.as_str() {
        MEMBER_FILE => path.join(name).is_file(),
        segment::FOLDER => !has_etcd_log(&path.join(name)),
        name => is_own(name),
    });
    names
}

/// Returns the first of the data directories of etcd in `list`, one on each line, whose keys the operator would expect in
/// `path`: one within it, or any if `path` is the default. None if the operator permits it, or oxetcd has used `path` and
/// etcd's data is not newer.
pub fn find_replaced(path: &Path, is_default: bool, is_newer: bool, list: &Path) -> Option<String> {
    let has = |name| path.join(name).is_file();
    let is_permitted = has(IGNORE_ETCD) || !is_newer && (has(LOCK_FILE) || has(MEMBER_FILE));
    let list = fs::read_to_string(list).ok()?;
    let is_replaced = |other: &&str| {
        let other = Path::new(other);
        other == path || !is_permitted && (is_default || other.starts_with(path))
    };
    list.lines().find(is_replaced).map(str::to_owned)
}

/// Whether a folder has segments of etcd, whose names are two numbers. Its `wal-dir` may have the name of ours.
fn has_etcd_log(folder: &Path) -> bool {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.any(|name| name.ends_with(".wal") && name.contains('-'))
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
