//! Atomic replacement of files: the content is written under a new name beside the target, then renamed.
//!
//! [`AtomicFile`] picks a random name and follows a symbolic link at the target. Writers that need a fixed name, an owner,
//! or a step before the rename use its parts, which follow no link at the end of a path: `reserve`, `create`, `commit`,
//! and `overwrite` for a mount point.

use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{FallocateFlags, OFlag, fallocate};
use tempfile::{Builder, NamedTempFile, TempPath};

use super::extended_attributes::ExtendedAttributes;

/// The mode of a file that only its owner may read.
pub const PRIVATE: u32 = 0o600;

/// The permission bits of a mode.
pub const MODE_BITS: u32 = 0o7777;

/// The flags for opening a file that a user may have replaced: no symbolic link is followed, and no pipe waited for.
pub const UNTRUSTED: OFlag = OFlag::O_NOFOLLOW.union(OFlag::O_NONBLOCK);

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

/// The user and the group of a file; none to keep it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owner {
    pub user: Option<u32>,
    pub group: Option<u32>,
}

/// The mode and the owner that a file is given.
#[derive(Clone, Copy)]
pub struct Attributes {
    pub mode: u32,
    pub owner: Owner,
    pub chown: Chown,
}

/// The handling of an owner that cannot be set.
#[derive(Clone, Copy)]
pub enum Chown {
    Required,
    IfPermitted,
    IfPossible,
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
        let (file, temporary) = self.temporary.into_parts();
        commit(&temporary, &self.target)?;
        Ok(file)
    }
}

impl Owner {
    /// Returns the ids that a file does not have yet.
    fn missing_in(self, file: &Metadata) -> Self {
        Self {
            user: self.user.filter(|user| *user != file.uid()),
            group: self.group.filter(|group| *group != file.gid()),
        }
    }

    /// Returns whether a file has these ids.
    pub fn is_owner_of(self, file: &Metadata) -> bool {
        self.missing_in(file) == Self::default()
    }
}

impl Attributes {
    /// Returns a mode without an owner.
    pub fn from_mode(mode: u32) -> Self {
        let (owner, chown) = (Owner::default(), Chown::Required);
        Self { mode, owner, chown }
    }

    /// Returns the attributes of a file.
    pub fn from_metadata(file: &Metadata, chown: Chown) -> Self {
        let (user, group) = (Some(file.uid()), Some(file.gid()));
        let (mode, owner) = (file.mode() & MODE_BITS, Owner { user, group });
        Self { mode, owner, chown }
    }

    /// Sets those that differ. Returns whether the file has the owner.
    pub fn apply(self, file: &File) -> io::Result<bool> {
        let missing = self.owner.missing_in(&file.metadata()?);
        // Before the mode, because chown clears the setuid and setgid bits.
        let is_owned = missing == Owner::default()
            || match (fchown(file, missing.user, missing.group), self.chown) {
                (Ok(()), _) => true,
                (Err(_), Chown::IfPossible) => false,
                (Err(error), Chown::IfPermitted) if error.kind() == ErrorKind::PermissionDenied => {
                    false
                }
                (Err(error), _) => return Err(error),
            };
        if file.metadata()?.mode() & MODE_BITS != self.mode {
            file.set_permissions(Permissions::from_mode(self.mode))?;
        }
        Ok(is_owned)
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

/// Frees a temporary name, which an interrupted run may have left. Dropping the result removes what has the name then.
pub fn reserve(temporary: PathBuf) -> io::Result<TempPath> {
    remove_if_exists(&temporary)?;
    TempPath::try_from_path(temporary)
}

/// Creates and syncs a file that is private until it is complete. Returns whether it has its owner. An existing entry is
/// an error, and nothing is left after another one.
pub fn create(path: &Path, content: impl Read, attributes: Attributes) -> io::Result<bool> {
    create_with(path, content, attributes, None)
}

/// Does the same as [`create`]. With `extended`, the file gets these attributes instead of those of a new file.
pub fn create_with(
    path: &Path,
    content: impl Read,
    attributes: Attributes,
    extended: Option<&ExtendedAttributes>,
) -> io::Result<bool> {
    let (file, is_owned) = create_unsynced(path, content, attributes, extended)?;
    file.sync_all()
        .inspect_err(|_| drop(fs::remove_file(path)))?;
    Ok(is_owned)
}

/// Does the same as [`create_with`], but leaves the sync to the caller, and also returns the file.
pub fn create_unsynced(
    path: &Path,
    content: impl Read,
    attributes: Attributes,
    extended: Option<&ExtendedAttributes>,
) -> io::Result<(File, bool)> {
    let mut options = OpenOptions::new();
    let file = options
        .write(true)
        .create_new(true)
        .mode(PRIVATE)
        .open(path)?;
    let write = || {
        if let Some(extended) = extended {
            // The ACL opens the file to its group, so that must be the final one.
            Attributes {
                mode: PRIVATE,
                ..attributes
            }
            .apply(&file)?;
            extended.apply(&file)?;
            attributes.apply(&file)?;
        }
        fill_unsynced(&file, content, attributes)
    };

    let is_owned = write().inspect_err(|_| drop(fs::remove_file(path)))?;
    Ok((file, is_owned))
}

/// Renames a synced file over its target, and syncs the directory.
pub fn commit(temporary: &Path, target: &Path) -> io::Result<()> {
    fs::rename(temporary, target)?;
    sync_directory_of(target)
}

/// Returns whether a rename failed because its target is a mounted file, like `/etc/hosts` in a container.
pub fn is_mount_point(target: &Path, error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ResourceBusy | ErrorKind::CrossesDevices
    ) && fs::symlink_metadata(target).is_ok_and(|found| found.is_file())
}

/// Writes a mounted file in place, which is not atomic. Returns whether it has its owner.
pub fn overwrite(target: &Path, content: impl Read, attributes: Attributes) -> io::Result<bool> {
    let mut options = OpenOptions::new();
    let file = options
        .write(true)
        .custom_flags(UNTRUSTED.bits())
        .open(target)?;
    // The old permissions must not expose the new content.
    attributes.apply(&file)?;
    fill(&file, content, attributes)
}

/// Returns whether a file system takes no more data.
pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Opens a file with blocks for `length` bytes, so that a full disk does not cut a write in place short.
pub fn allocate(target: &Path, length: usize) -> io::Result<File> {
    let file = OpenOptions::new()
        .write(true)
        .custom_flags(UNTRUSTED.bits())
        .open(target)?;
    // Some full file systems refuse the call even if it needs no block.
    if length as u64 > file.metadata()?.blocks() * 512 {
        let length = length.try_into().map_err(|_| ErrorKind::FileTooLarge)?;
        fallocate(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length)?;
    }
    Ok(file)
}

/// Writes a JSON file in place, for a full disk. Spaces cover the rest of the old text.
pub fn overwrite_json(target: &Path, text: &str) -> io::Result<File> {
    let mut file = allocate(target, text.len())?;
    let length = usize::try_from(file.metadata()?.len())
        .map_err(io::Error::other)?
        .max(text.len());
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize(length, b' ');
    file.write_all(&bytes).map(|()| file)
}

/// Writes, chowns and syncs an open file. Returns whether it has its owner.
pub fn fill(file: &File, content: impl Read, attributes: Attributes) -> io::Result<bool> {
    let is_owned = fill_unsynced(file, content, attributes)?;
    file.sync_all()?;
    Ok(is_owned)
}

fn fill_unsynced(
    mut file: &File,
    mut content: impl Read,
    attributes: Attributes,
) -> io::Result<bool> {
    let length = io::copy(&mut content, &mut file)?;
    file.set_len(length)?;
    // After the content, because a write clears the setuid and setgid bits.
    attributes.apply(file)
}

/// Makes the creation, renaming or removal of a file durable.
pub fn sync_directory_of(file: &Path) -> io::Result<()> {
    File::open(directory_of(file))?.sync_all()
}

pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Removes the temporary files that killed writers have left in a directory. Failures are ignored.
pub fn remove_abandoned(directory: &Path) {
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
    let parent = file.parent().filter(|path| !path.is_empty());
    parent.unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_file_is_overwritten_in_place_and_a_link_is_not_followed() {
        let directory = tempfile::tempdir().expect("a directory");
        let [target, link] = ["hosts", "link"].map(|name| directory.path().join(name));
        fs::write(&target, "a longer text").expect("a file");
        symlink(&target, &link).expect("a link");
        let before = fs::metadata(&target).expect("a file");
        let attributes = Attributes::from_mode(0o4750);
        assert!(overwrite(&target, &b"short"[..], attributes).expect("written"));
        assert!(overwrite(&link, &b"other"[..], attributes).is_err());
        assert!(create(&link, &b"other"[..], attributes).is_err());
        let after = fs::metadata(&link).expect("a file");
        assert_eq!((after.ino(), after.mode()), (before.ino(), 0o104_750));
        assert_eq!(fs::read(&target).expect("a file"), b"short");
    }

    #[test]
    fn a_failed_creation_leaves_nothing() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("new");
        let unreadable = File::open(directory.path()).expect("open");
        assert!(create(&path, unreadable, Attributes::from_mode(PRIVATE)).is_err());
        assert!(!path.exists());
    }
}
