//! Small text files that cannot be made again: each is kept twice, with a checksum, and a damaged or missing copy is
//! replaced by the other one.
//!
//! A copy is normally replaced by a rename. On a full disk it is overwritten in place, which needs no new block. A crash can
//! then tear it, so the other copy is made durable first.

use std::io;

use tracing::warn;

use crate::wal::disk::replace::replace;
use crate::wal::disk::{Disk, DiskFile, is_full, read_file};
use crate::wal::error::StorageError;

/// The longest file, in bytes; a longer one is damaged.
const BYTES_MAX: usize = 64 << 10;

/// A text file with a copy. Its first line is the magic and the version, its last one the checksum.
pub(crate) struct TwoCopies {
    /// Their names. The first is written first: after a crash it is the newer one.
    pub(crate) names: [&'static str; 2],
    /// The name under which either is written.
    pub(crate) next: &'static str,
    /// The start of the first line, in every version.
    pub(crate) magic: &'static str,
    /// The version that this program writes, and the latest that it reads.
    pub(crate) version: u32,
}

/// The content of one copy.
enum Copy<T> {
    Missing,
    Damaged,
    Newer(u32),
    /// The value, and the text that it was read from.
    Whole(T, String),
}

impl TwoCopies {
    /// Read the value. None when there is neither copy.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Damaged`]: both copies are damaged, or one is and the other is missing.
    /// - [`StorageError::Newer`]: no copy can be read, and one was written by a later version.
    /// - [`StorageError::Io`]: a copy cannot be replaced.
    pub(crate) fn load<D: Disk, T: PartialEq>(
        &self,
        disk: &D,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, StorageError> {
        let [name, name_of_copy] = self.names;
        let first = self.read(disk, name, &parse);
        let second = self.read(disk, name_of_copy, &parse);
        let (value, text, outdated) = match (first, second) {
            (Copy::Missing, Copy::Missing) => return Ok(None),
            (Copy::Whole(first, _), Copy::Whole(second, _)) if first == second => {
                return Ok(Some(first));
            }
            (Copy::Whole(value, text), _) => (value, text, name_of_copy),
            (_, Copy::Whole(value, text)) => (value, text, name),
            (Copy::Newer(version), _) | (_, Copy::Newer(version)) => {
                return Err(StorageError::Newer {
                    path: disk.path_of(name),
                    version,
                    known: self.version,
                });
            }
            (Copy::Missing | Copy::Damaged, Copy::Missing | Copy::Damaged) => {
                let what = "the file and its copy are damaged";
                return Err(StorageError::damaged(disk, name, 0, what));
            }
        };
        warn!(path = %disk.path_of(outdated), "file damaged, missing or outdated, replaced by its copy");
        self.write(disk, outdated, &text)?;
        Ok(Some(value))
    }

    /// Reads the first intact copy, and changes nothing.
    pub(crate) fn peek<D: Disk, T>(
        &self,
        disk: &D,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        self.names
            .iter()
            .find_map(|name| match self.read(disk, name, &parse) {
                Copy::Whole(value, _) => Some(value),
                Copy::Missing | Copy::Damaged | Copy::Newer(_) => None,
            })
    }

    /// Replace both copies durably, one after the other.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub(crate) fn save<D: Disk>(&self, disk: &D, text: &str) -> Result<(), StorageError> {
        let mut names = self.names.iter();
        names.try_for_each(|name| self.write(disk, name, text))
    }

    fn write<D: Disk>(&self, disk: &D, name: &str, text: &str) -> Result<(), StorageError> {
        let written = match replace(disk, name, self.next, text.as_bytes()) {
            Err(error) if is_full(&error) => self.write_in_place(disk, name, text, error),
            replaced => replaced,
        };
        written.map_err(StorageError::io(disk, "write", name))
    }

    /// Overwrites the copy `name`. Fails with `no_space` if that copy is missing, or if the other one is not intact.
    fn write_in_place<D: Disk>(
        &self,
        disk: &D,
        name: &str,
        text: &str,
        no_space: io::Error,
    ) -> io::Result<()> {
        let [first, second] = self.names;
        let other = if name == first { second } else { first };
        let Copy::Whole((), other_text) = self.read(disk, other, |_| Some(())) else {
            return Err(no_space);
        };

        // Write the other copy again, unchanged, because a killed process or a failed sync may have left it only in the
        // page cache.
        overwrite(disk, other, &other_text)?;
        disk.sync_folder("")?;

        match overwrite(disk, name, text) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(no_space),
            written => written,
        }
    }

    fn read<D: Disk, T>(&self, disk: &D, name: &str, parse: impl Fn(&str) -> Option<T>) -> Copy<T> {
        // A copy that the disk cannot read is as good as a damaged one.
        let Ok(read) = read_file(disk, name, BYTES_MAX) else {
            return Copy::Damaged;
        };
        let Some(bytes) = read else {
            return Copy::Missing;
        };
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let first = text.lines().next().unwrap_or_default();
        let version = first.strip_prefix(self.magic);
        match version.and_then(|version| version.parse::<u32>().ok()) {
            Some(version) if version > self.version => Copy::Newer(version),
            Some(_) => match unseal(&text).and_then(parse) {
                Some(value) => Copy::Whole(value, text),
                None => Copy::Damaged,
            },
            None => Copy::Damaged,
        }
    }
}

/// Replaces the content of an existing file durably, but not atomically.
fn overwrite<D: Disk>(disk: &D, name: &str, text: &str) -> io::Result<()> {
    let mut file = disk.open(name)?;
    file.write_at(0, text.as_bytes())?;

    let length = text.len() as u64;
    if file.length()? > length {
        // `DiskFile` has no truncation, so go through the file system.
        let location = disk.locate(name, &file)?;
        location
            .ok_or(io::ErrorKind::Unsupported)?
            .truncate(length)?;
    }
    file.sync()
}

/// Append the line with the checksum of the lines before it (CRC-32C).
pub(crate) fn seal(lines: &str) -> String {
    let check = crc32c::crc32c(lines.as_bytes());
    format!("{lines}check {check:08x}\n")
}

/// The lines before the checksum; none if it is wrong.
fn unseal(text: &str) -> Option<&str> {
    let (lines, _) = text.split_at_checked(text.rfind("check ")?)?;
    (seal(lines) == text).then_some(lines)
}
