//! Keeps an export or a backup from replacing a file that may be the only copy of some keys.
//!
//! A file that cannot be read is not judged.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use oxetcd_lifecycle::backup::{Description, read_member_ids};
use oxetcd_lifecycle::upstream::etcd3;

use super::dump::Dump;

const LOST_KEYS: &str = "the file has the keys of another cluster, and this cluster has none; name another file, or remove \
                         this one first";

/// Fails if an export to `path` would replace a backup, or if `dump` has no keys and would replace those of another cluster.
pub(super) fn check_export(path: &Path, dump: &Dump) -> io::Result<()> {
    let Some(old) = open_regular(path) else {
        return Ok(());
    };
    if matches!(read_member_ids(path), Ok(Some(_))) || etcd3::is_database(&old).unwrap_or(false) {
        return Err(io::Error::other(
            "the file is a backup, which an export would destroy; to read it, use etcdctl import; to replace it, remove it first",
        ));
    }
    if dump.has_keys() {
        return Ok(());
    }

    match read_export(path) {
        Some(old) if old.has_keys() && old.cluster_id != dump.cluster_id => {
            Err(io::Error::other(LOST_KEYS))
        }
        _ => Ok(()),
    }
}

/// Fails if the backup `next` would replace an export or a keys file, or if it has no keys and would replace those of another cluster.
pub(super) fn check_backup(path: &Path, next: &File) -> io::Result<()> {
    let Some(old) = open_regular(path) else {
        return Ok(());
    };
    if is_keys_file(path) || read_export(path).is_some() {
        return Err(io::Error::other(
            "the file is an export or a keys file, which a backup would destroy; name another file, or remove this one first",
        ));
    }
    let next = PathBuf::from(format!("/proc/self/fd/{}", next.as_raw_fd()));

    // Backups of one cluster share a member. Compare these first, because counting the keys reads a whole file.
    if let (Ok(Some(old_ids)), Ok(Some(ids))) = (read_member_ids(path), read_member_ids(&next))
        && old_ids.iter().any(|id| ids.contains(id))
    {
        return Ok(());
    }
    if count_keys(&next) != Some(0) {
        return Ok(());
    }

    if count_keys(path) > Some(0) || etcd3::has_keys(old).unwrap_or(false) {
        return Err(io::Error::other(LOST_KEYS));
    }
    Ok(())
}

/// Returns whether a file begins like a keys file. The header of every backup has a NUL byte.
fn is_keys_file(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(path).and_then(|file| file.take(64 << 10).read_to_end(&mut start));
    let mut lines = start.split(|byte| *byte == b'\n');
    read.is_ok() && !start.contains(&0) && lines.any(|line| line.starts_with(b"keys:"))
}

fn read_export(path: &Path) -> Option<Dump> {
    serde_json::from_reader(BufReader::new(File::open(path).ok()?)).ok()
}

fn count_keys(path: &Path) -> Option<usize> {
    let backup = Description::read_from(path, File::open(path).ok()?).ok()?;
    Some(backup.summary.keys)
}

/// Opens only a regular file, because opening a pipe would block.
fn open_regular(path: &Path) -> Option<File> {
    if !path.is_file() {
        return None;
    }
    File::open(path).ok()
}
