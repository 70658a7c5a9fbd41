//! Atomic replacement of files: the content is written under a new name beside the target, then renamed.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::{Builder, NamedTempFile};

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;

/// The start of a temporary file's name. Random characters and [`SUFFIX`] follow.
const PREFIX: &str = ".oxetcd-";
const SUFFIX: &str = ".partial";

/// The time without a write after which a temporary file counts as abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// The next content of a file. Dropping it without a commit leaves the target as it was.
pub struct AtomicFile {
    temporary: NamedTempFile,
    target: PathBuf,
}

impl AtomicFile {
    /// Starts to replace `path`, or the file that a symbolic link there leads to. The umask does not apply to `mode`.
    ///
    /// # Errors
    ///
    /// The directory cannot be written, or `path` is not a regular file: a rename would replace a device.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        let target = match fs::metadata(path) {
            Ok(found) if found.is_file() => fs::canonicalize(path)?,
            Ok(_) => return Err(io::Error::other("not a regular file")),
            Err(error) if error.kind() == ErrorKind::NotFound => path.to_owned(),
            Err(error) => return Err(error),
        };
        let temporary = Builder::new()
            .prefix(PREFIX)
            .suffix(SUFFIX)
            .tempfile_in(directory_of(&target))?;
        let file = temporary.as_file();
        file.set_permissions(Permissions::from_mode(mode))?;
        Ok(Self { temporary, target })
    }

    /// Returns the open temporary file.
    pub fn file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Syncs the file, renames it and syncs the directory. Returns the file, still open.
    ///
    /// # Errors
    ///
    /// The disk failed or is full.
    pub fn commit(self) -> io::Result<File> {
        self.file().sync_all()?;
        let file = self.temporary.persist(&self.target)?;
        File::open(directory_of(&self.target))?.sync_all()?;
        Ok(file)
    }
}

/// Replaces a file atomically and durably. Returns the new file, open at its end.
///
/// # Errors
///
/// As [`AtomicFile::create`] and [`AtomicFile::commit`].
pub fn write(path: &Path, bytes: &[u8], mode: u32) -> io::Result<File> {
    let next = AtomicFile::create(path, mode)?;
    next.file().write_all(bytes)?;
    next.commit()
}

/// Replaces a file atomically without a sync, for content that need not survive a power failure.
///
/// # Errors
///
/// As [`write`](fn@write).
pub fn write_unsynced(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let next = AtomicFile::create(path, mode)?;
    next.file().write_all(bytes)?;
    next.temporary.persist(&next.target)?;
    Ok(())
}

/// Removes the temporary files that killed writers have left in a directory. Failures are ignored.
pub(crate) fn remove_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name().into_string().unwrap_or_default();
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        let age = modified.ok().and_then(|time| time.elapsed().ok());
        if name.starts_with(PREFIX) && name.ends_with(SUFFIX) && age > Some(ABANDONED_AFTER) {
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn directory_of(file: &Path) -> &Path {
    let parent = file.parent().filter(|path| !path.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
