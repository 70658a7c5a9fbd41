//! The interface between storage and a disk: files by name below one directory.
//!
//! The real disk is [`RealDisk`](super::RealDisk); the simulation has another one, which loses, tears and
//! reorders everything that was not synced. The guarantees here are the weakest that file systems give: bytes
//! are durable once [`DiskFile::sync`] has returned, names once [`Disk::sync_folder`] has. Overwriting a byte
//! with the same value is assumed to leave it intact if the power fails.

pub(super) mod presence;
pub(super) mod real_disk;
pub(super) mod reclaim;
pub(super) mod replace;
pub(super) mod reserve;

use std::io;

use presence::Location;

/// The files below one directory. A handle: clones refer to the same directory.
///
/// A name is `FILE` or `FOLDER/FILE`; a folder is one of those or `""` for the directory itself.
pub trait Disk: Clone + Send + 'static {
    /// An open file of this disk.
    type File: DiskFile;

    /// The full path of a name, for messages.
    fn path_of(&self, name: &str) -> String;

    /// Create a folder unless it exists, durably.
    ///
    /// # Errors
    ///
    /// An I/O error.
    fn make_folder(&self, folder: &str) -> io::Result<()>;

    /// Returns the bytes that this process may still write to the disk.
    ///
    /// # Errors
    ///
    /// An I/O error.
    fn free_bytes(&self) -> io::Result<u64>;

    /// The names of the files in a folder, without the folder's name, sorted.
    ///
    /// # Errors
    ///
    /// An I/O error; `NotFound` if there is no such folder.
    fn list(&self, folder: &str) -> io::Result<Vec<String>>;

    /// Create an empty file, open for reading and writing.
    ///
    /// # Errors
    ///
    /// An I/O error; `AlreadyExists` if there is a file with that name.
    fn create(&self, name: &str) -> io::Result<Self::File>;

    /// Open a file for reading and writing.
    ///
    /// # Errors
    ///
    /// An I/O error; `NotFound` if there is no such file.
    fn open(&self, name: &str) -> io::Result<Self::File>;

    /// Returns the place of an open file with this name in the file system; none if this disk is not one.
    ///
    /// # Errors
    ///
    /// An I/O error.
    fn locate(&self, _name: &str, _file: &Self::File) -> io::Result<Option<Location>> {
        Ok(None)
    }

    /// Rename a file within a folder, replacing a file with the new name.
    ///
    /// # Errors
    ///
    /// An I/O error.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Remove a file.
    ///
    /// # Errors
    ///
    /// An I/O error; `NotFound` if there is no such file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Remove a large file without waiting until its space is free.
    ///
    /// # Errors
    ///
    /// As [`Disk::remove`] and [`Disk::sync_folder`].
    fn remove_large(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }

    /// Make durable what was created, renamed and removed in a folder.
    ///
    /// # Errors
    ///
    /// An I/O error. After an error it is unknown what is durable, and the call must not be
    /// repeated.
    fn sync_folder(&self, folder: &str) -> io::Result<()>;
}

/// An open file of a [`Disk`].
pub trait DiskFile: Send {
    /// Its length, in bytes.
    ///
    /// # Errors
    ///
    /// An I/O error.
    fn length(&self) -> io::Result<u64>;

    /// Read from `offset` into `buffer`. Returns the number of bytes read, 0 at the end.
    ///
    /// # Errors
    ///
    /// An I/O error.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Write all of `bytes` at `offset`, which is at most the file's length.
    ///
    /// # Errors
    ///
    /// An I/O error; then any part may have been written.
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Make all written bytes and the length durable.
    ///
    /// # Errors
    ///
    /// An I/O error. After an error it is unknown what is durable, and the call must not be
    /// repeated: the system may have dropped the bytes, and a second call would report success.
    fn sync(&mut self) -> io::Result<()>;

    /// Drop the synced bytes from the page cache, because they will not be read soon.
    fn drop_cache(&self) {}
}

/// Whether an error says that there is no space left.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Remove a file if it exists.
pub(super) fn remove_if_there<D: Disk>(disk: &D, name: &str) -> io::Result<()> {
    match disk.remove(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// A whole file, or its first `length_max` bytes; none if there is no such file.
pub(super) fn read_file<D: Disk>(
    disk: &D,
    name: &str,
    length_max: usize,
) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let length = usize::try_from(file.length()?).unwrap_or(usize::MAX);
    read_up_to(&file, 0, length.min(length_max)).map(Some)
}

/// Read `length` bytes from `offset`, or fewer at the end of the file.
pub(super) fn read_up_to<F: DiskFile>(file: &F, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    let mut filled = 0;
    while let Some(rest) = bytes.get_mut(filled..)
        && !rest.is_empty()
    {
        match file.read_at(offset + filled as u64, rest) {
            Ok(0) => break,
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}
