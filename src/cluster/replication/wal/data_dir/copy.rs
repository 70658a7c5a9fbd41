//! The copy of a member's files that is kept before a migration. It is a complete data directory, and lies within the
//! original one, because the directory above may belong to another user.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::notes::{NOTE_FILES, TAKEOVER_FILE};
use super::{DEFAULTS_FILE, DataDir, ETCD3_MARKER};
use crate::wal::disk::Disk;
use crate::wal::disk::real_disk::RealDisk;
use crate::wal::error::StorageError;
use crate::wal::identity::credentials::{KEY_FILE, KEY_FILE_COPY};
use crate::wal::identity::{Identity, MEMBER_FILE, MEMBER_FILE_COPY};
use crate::wal::log::segment;
use crate::wal::snapshot;

/// The folder with the copy.
const FOLDER: &str = "before-version-10";

/// The name of that folder while it is written or removed.
const PARTIAL_FOLDER: &str = "before-version-10.partial";

/// The folders with copies, including those that the migration of an earlier release has left.
pub(super) const FOLDERS: [&str; 4] = [
    FOLDER,
    PARTIAL_FOLDER,
    "before-version-9",
    "before-version-9.partial",
];

/// The file in the copy with the number of this release's last start. Every release counts its starts in the member
/// file, so a higher number there shows that an old release has run since.
const LAST_START_FILE: &str = "last-start";

/// The files beside the log and the snapshots that belong to the copy, in addition to [`NOTE_FILES`].
const MEMBER_FILES: [&str; 7] = [
    MEMBER_FILE,
    MEMBER_FILE_COPY,
    KEY_FILE,
    KEY_FILE_COPY,
    TAKEOVER_FILE,
    ETCD3_MARKER,
    DEFAULTS_FILE,
];

/// The reason why a member's files were not copied. The files themselves are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    #[error(
        "a copy of its data needs {} MiB of free space, and the disk has {} MiB",
        needed_bytes.div_ceil(1 << 20),
        free_bytes >> 20
    )]
    NoSpace { needed_bytes: u64, free_bytes: u64 },
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("its data cannot be copied to {FOLDER}: {0}")]
    Io(#[from] io::Error),
}

/// Returns whether `directory` holds a copy from before any migration, whether or not that copy is still valid.
pub fn has_migration_copy(directory: &Path) -> bool {
    FOLDERS.iter().any(|name| directory.join(name).is_dir())
}

impl DataDir {
    /// Returns whether the directory has a copy of this member, and every start since the copy was announced by
    /// [`DataDir::extend_copy`].
    pub fn has_copy(&self) -> bool {
        let folder = self.path().join(FOLDER);
        let copied = Identity::peek(&RealDisk::new(&folder));
        let last_start = fs::read_to_string(folder.join(LAST_START_FILE)).unwrap_or_default();

        match (self.identity(), copied, last_start.trim().parse::<u64>()) {
            (Some(own), Some(copied), Ok(last_start)) => {
                own.id == copied.id && own.boots <= last_start
            }
            _ => false,
        }
    }

    /// Records durably that the copy stays valid through the next [`DataDir::boot`].
    ///
    /// # Errors
    ///
    /// [`CopyError::Storage`], [`CopyError::Io`]: the directory has no member or no copy, or the disk failed.
    pub fn extend_copy(&self) -> Result<(), CopyError> {
        let identity = self.require_identity("a copy without a member")?;
        let line = format!("{:020}\n", identity.boots.saturating_add(1));
        let folder = self.path().join(FOLDER);

        // Overwrite a line of fixed length, so that a crash leaves no empty file, and a full disk is no obstacle.
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(folder.join(LAST_START_FILE))?;
        file.write_all(line.as_bytes())?;
        file.sync_all()?;
        Ok(sync(&folder)?)
    }

    /// Copies the member's files durably, in place of an earlier copy. Returns the folder with the copy. Nothing may
    /// write to the log meanwhile.
    ///
    /// # Errors
    ///
    /// - [`CopyError::NoSpace`]: the disk lacks the space.
    /// - [`CopyError::Storage`], [`CopyError::Io`]: the disk failed.
    pub fn copy_member(&self) -> Result<PathBuf, CopyError> {
        let directory = self.path();
        let (folder, partial) = (directory.join(FOLDER), directory.join(PARTIAL_FOLDER));

        // Rename an earlier copy before removing it, so that a crash leaves no incomplete one under the final name.
        remove_folder(&partial)?;
        if folder.is_dir() {
            fs::rename(&folder, &partial)?;
            sync(directory)?;
            remove_folder(&partial)?;
        }

        let names = self.list_member_files()?;
        self.check_space(&names)?;

        if let Err(error) = copy_files(directory, &partial, &names) {
            // Free the space. If that fails too, the next start does it.
            let _ = remove_folder(&partial);
            return Err(error.into());
        }
        fs::rename(&partial, &folder)?;
        sync(directory)?;
        Ok(folder)
    }

    /// Lists the files to copy, relative to the directory. Preallocated segments and an operator's files are left out.
    fn list_member_files(&self) -> Result<Vec<String>, CopyError> {
        let small = MEMBER_FILES.into_iter().chain(NOTE_FILES);
        let small = small.filter(|name| self.path().join(name).is_file());

        let log_files = self.disk.list(segment::FOLDER)?;
        let segments = log_files
            .iter()
            .filter_map(|file| segment::segment_number(file))
            .map(segment::segment_name);

        let snapshots = snapshot::snapshots(&self.disk)?
            .into_iter()
            .map(|(index, term)| snapshot::snapshot_name(index, term));

        let names = small.map(str::to_owned).chain(segments).chain(snapshots);
        Ok(names.collect())
    }

    fn check_space(&self, names: &[String]) -> Result<(), CopyError> {
        let mut needed_bytes = 0;
        for name in names {
            needed_bytes += fs::metadata(self.path().join(name))?.len();
        }

        let free_bytes = self.disk.free_bytes()?;
        if free_bytes < needed_bytes {
            return Err(CopyError::NoSpace {
                needed_bytes,
                free_bytes,
            });
        }
        Ok(())
    }
}

/// Copies the files `names` durably into the new folder `to`.
fn copy_files(from: &Path, to: &Path, names: &[String]) -> io::Result<()> {
    let folders = ["", segment::FOLDER, snapshot::FOLDER].map(|name| to.join(name));
    for folder in &folders {
        // Use 0700, because the copy holds all keys and secrets.
        DirBuilder::new().mode(0o700).create(folder)?;
    }

    for name in names {
        let copy = to.join(name);
        fs::copy(from.join(name), &copy)?;
        sync(&copy)?;
    }
    folders.iter().try_for_each(|folder| sync(folder))
}

fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Removes a folder with its content, if it exists.
fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
