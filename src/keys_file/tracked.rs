//! Lists the files that git tracks, from its index. CI may not have `git` installed.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Buf;

use super::owner::{find_git_directory, find_repository};
use crate::util::user_file::{self, MIB};

const INDEX_BYTES_MAX: u64 = 256 * MIB;

/// The size of the file metadata that begins each entry.
const STAT_BYTES: usize = 40;

/// The sizes of an object ID with SHA-1 and with SHA-256.
const ID_BYTES: [usize; 2] = [20, 32];

/// The parts of an entry's flags.
const IS_EXTENDED: u16 = 0x4000;
const NAME_LENGTH: u16 = 0x0fff;

/// Returns the tracked files of the repository that contains `directory`, and their directories.
pub(super) fn list_tracked(directory: &Path) -> Option<BTreeSet<PathBuf>> {
    let root = find_repository(directory)?;
    let path = find_git_directory(root)?.join("index");
    let index = user_file::read_bytes(&path, INDEX_BYTES_MAX).ok()?;
    let names = ID_BYTES
        .iter()
        .find_map(|id_bytes| parse_index(&index, *id_bytes))?;

    let mut paths = BTreeSet::new();
    for name in &names {
        paths.extend(name.ancestors().map(|path| root.join(path)));
    }
    Some(paths)
}

/// Returns the names in an index of version 2, 3 or 4.
fn parse_index(index: &[u8], id_bytes: usize) -> Option<Vec<PathBuf>> {
    let mut rest = index.strip_prefix(b"DIRC")?;
    let version = rest.try_get_u32().ok()?;
    let count = rest.try_get_u32().ok()?;
    if !(2..=4).contains(&version) {
        return None;
    }

    let mut names = Vec::new();
    let mut name: Vec<u8> = Vec::new();
    for _ in 0..count {
        let entry = rest;
        rest = rest.get(STAT_BYTES + id_bytes..)?;
        let flags = rest.try_get_u16().ok()?;
        if flags & IS_EXTENDED != 0 {
            rest = rest.get(2..)?;
        }

        // Version 4 replaces only the end of the previous name, and does not pad its entries.
        let replaced = if version == 4 {
            take_varint(&mut rest)?
        } else {
            name.len()
        };
        name.truncate(name.len().checked_sub(replaced)?);
        let end = memchr::memchr(0, rest)?;
        name.extend_from_slice(&rest[..end]);
        rest = &rest[end + 1..];
        if version < 4 {
            rest = entry.get((entry.len() - rest.len()).next_multiple_of(8)..)?;
        }

        if name.len() != usize::from(flags & NAME_LENGTH) {
            return None;
        }
        names.push(PathBuf::from(OsStr::from_bytes(&name)));
    }
    Some(names)
}

/// Reads a number in git's offset encoding. Two bytes suffice for the length of a path.
fn take_varint(rest: &mut &[u8]) -> Option<usize> {
    let first = usize::from(rest.try_get_u8().ok()?);
    if first < 0x80 {
        return Some(first);
    }
    Some((first - 0x7f) * 0x80 + usize::from(rest.try_get_u8().ok()?))
}
