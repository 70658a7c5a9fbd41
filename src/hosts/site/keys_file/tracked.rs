//! Lists the files that git tracks. If git cannot say, it reads the index itself, because keys files must work in a CI
//! job without git.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use bytes::Buf;

use oxetcd_base::util::user_file::{self, MIB};

use super::owner::find_git_directory;
use crate::git::Repository;

const INDEX_BYTES_MAX: u64 = 256 * MIB;

/// The size of the file metadata that begins each entry.
const STAT_BYTES: usize = 40;

/// The sizes of an object ID with SHA-1 and with SHA-256.
const ID_BYTES: [usize; 2] = [20, 32];

/// The parts of an entry's flags.
const IS_EXTENDED: u16 = 0x4000;
const NAME_LENGTH: u16 = 0x0fff;

/// The tracked files of a repository, and their directories.
pub(super) struct Tracked {
    paths: BTreeSet<PathBuf>,
    /// Whether git has given the list. The index alone lacks the files of submodules, and can be split or damaged.
    is_complete: bool,
}

impl Tracked {
    /// Lists the paths of the repository that contains the canonical `directory`.
    pub(super) fn list(directory: &Path) -> Self {
        let Some(repository) = Repository::find(directory) else {
            return Self {
                paths: BTreeSet::new(),
                is_complete: true,
            };
        };
        let listed = repository.list_tracked();
        let is_complete = listed.is_ok();
        let files = listed.unwrap_or_else(|_| read_index(repository.root()).unwrap_or_default());

        let mut paths = BTreeSet::new();
        for file in &files {
            let is_inside = |path: &&Path| path.starts_with(repository.root());
            paths.extend(file.ancestors().take_while(is_inside).map(Path::to_owned));
        }
        Self { paths, is_complete }
    }

    pub(super) fn contains(&self, path: &Path) -> bool {
        self.paths.contains(path)
    }

    /// Returns whether git tracks `path`, or that cannot be ruled out.
    pub(super) fn may_contain(&self, path: &Path) -> bool {
        !self.is_complete || self.contains(path)
    }
}

/// Returns the absolute paths in the index of the repository at `root`.
fn read_index(root: &Path) -> Option<Vec<PathBuf>> {
    let path = find_git_directory(root)?.join("index");
    let index = user_file::read_bytes(&path, INDEX_BYTES_MAX).ok()?;
    let names = ID_BYTES
        .iter()
        .find_map(|id_bytes| parse_index(&index, *id_bytes))?;
    Some(names.iter().map(|name| root.join(name)).collect())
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
