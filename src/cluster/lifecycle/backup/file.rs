//! Reading the file of a backup as a stream.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::marker::PhantomData;
use std::path::Path;

use oxetcd_base::util::user_file;
use oxetcd_replication::wal::{ReadError, SnapshotMeta, peek_snapshot, read_snapshot};
use oxetcd_store::HistoryLimits;
use oxetcd_store::image::{Decoder, ImageError, Inspector};

use super::{Backup, BackupError, Description, RestoreOnly};

/// The content of a file.
pub trait Input: Read + Seek {}

impl<T: Read + Seek> Input for T {}

/// Opens a file. A pipe is read into memory, because the content is checked before it is decoded.
///
/// # Errors
///
/// [`BackupError::Unreadable`].
pub fn open(path: &Path) -> Result<Box<dyn Input>, BackupError> {
    let open = || -> io::Result<Box<dyn Input>> {
        let file = File::open(path)?;
        if file.metadata()?.is_file() {
            return Ok(Box::new(file));
        }
        Ok(Box::new(Cursor::new(user_file::read_stream(file)?)))
    };
    open().map_err(|error| BackupError::Unreadable(path.into(), error))
}

/// Reads the ids of the members that made the backup at `path`. Returns none for a file that is no backup.
///
/// # Errors
///
/// The file cannot be read.
pub fn read_member_ids(path: &Path) -> io::Result<Option<Vec<u64>>> {
    let configuration = peek_snapshot(File::open(path)?)?.map(|meta| meta.configuration);
    Ok(configuration.map(|members| [members.voters, members.learners].concat()))
}

impl Backup {
    /// Checks and decodes the content of the file at `path`. The store of an old cluster version is migrated.
    ///
    /// # Errors
    ///
    /// [`BackupError`].
    pub fn read_from(path: &Path, input: impl Input) -> Result<Self, BackupError> {
        Self::read_with(Decoder::new(HistoryLimits::default()), path, input)
    }
}

impl Backup<RestoreOnly> {
    /// Checks and decodes like [`Backup::read_from`], in less time and memory.
    ///
    /// # Errors
    ///
    /// [`BackupError`].
    pub fn read_for_restore(path: &Path, input: impl Input) -> Result<Self, BackupError> {
        Self::read_with(Decoder::for_restore(HistoryLimits::default()), path, input)
    }
}

impl<Keys> Backup<Keys> {
    fn read_with(
        mut decoder: Decoder,
        path: &Path,
        input: impl Input,
    ) -> Result<Self, BackupError> {
        let (meta, bytes) = read(path, input, |chunk| decoder.feed(chunk))?;
        let mut store = decoder
            .finish()
            .map_err(|error| BackupError::Image(path.into(), error))?;
        store.migrate();
        Ok(Self {
            meta,
            store,
            bytes,
            origin: None,
            keys: PhantomData,
        })
    }
}

impl Description {
    /// Checks the content of the file at `path`, without holding its keys in memory.
    ///
    /// # Errors
    ///
    /// [`BackupError`].
    pub fn read_from(path: &Path, input: impl Input) -> Result<Self, BackupError> {
        let mut inspector = Inspector::default();
        let (meta, bytes) = read(path, input, |chunk| inspector.feed(chunk))?;
        let outline = inspector.finish();
        let outline = outline.map_err(|error| BackupError::Image(path.into(), error))?;
        Ok(Self::new(outline, &meta, bytes))
    }
}

/// Passes the image to `feed`. Returns the metadata, and the size of the file in bytes.
fn read(
    path: &Path,
    mut input: impl Input,
    feed: impl FnMut(&[u8]) -> Result<(), ImageError>,
) -> Result<(SnapshotMeta, u64), BackupError> {
    let read = read_snapshot(&mut input, feed);
    let read = read.and_then(|meta| Ok((meta, input.seek(SeekFrom::End(0))?)));
    read.map_err(|error| match error {
        ReadError::Io(error) => BackupError::Unreadable(path.into(), error),
        ReadError::Invalid(error) => BackupError::Invalid(path.into(), error),
        ReadError::Image(error) => BackupError::Image(path.into(), error),
    })
}
