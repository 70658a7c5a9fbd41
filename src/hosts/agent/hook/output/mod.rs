//! Writes a hook's output files. All new files are first written beside the old files, and then
//! renamed over them.
//!
//! A service may load every matching file in a directory, so the temporary files get names that
//! common patterns such as `*.conf` do not match. See [`to_temporary`].
//!
//! - `staging` prepares each change, and `directory` handles the directories that a hook owns.
//! - `link` chooses the permissions of a file that replaces a symbolic link.
//! - `migrate` names the temporary files of earlier releases.

pub(super) mod directory;
pub(super) mod fault;
pub(crate) mod link;
mod migrate;
mod staging;

use std::ffi::OsString;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use tempfile::TempPath;

use oxetcd_base::util::digest::digest;
use oxetcd_fleet::report::{CauseKind, FailureCause, TurnStep};
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::atomic_file::{
    self, Attributes, Chown, MODE_BITS, Owner, UNTRUSTED, remove_if_exists,
};
use oxetcd_system::host::extended_attributes::ExtendedAttributes;
use oxetcd_system::host::target::{Missing, Target, open_target};
use oxetcd_template::text::TEXT_BYTES_MAX;

pub(crate) use self::staging::write_new;
pub(super) use fault::fault_point;
pub(super) use staging::Staging;

/// The name prefix of a new file before it is renamed into place.
pub(super) const NEW: &str = ".etcd-new-";

/// The prefix of the temporary name under which a replaced file is kept, so that it can be restored
/// if the hook's `check` or another replacement fails.
pub(super) const KEPT: &str = ".etcd-kept-";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Difference {
    /// The path is of another kind, or its content differs.
    Content,
    /// The content matches, but the file's permissions or owner differ.
    Attributes,
}

/// An I/O error while writing a file, or while reading a file in preparation for the write.
#[derive(Debug, thiserror::Error)]
#[error("cannot {verb} {path}: {error}{}", explain(.error))]
pub(crate) struct WriteError {
    verb: &'static str,
    path: PathBuf,
    error: io::Error,
}

impl WriteError {
    pub(super) fn new(path: &Path, error: io::Error) -> Self {
        Self {
            verb: "write",
            path: path.to_owned(),
            error,
        }
    }

    pub(super) fn restoring(path: &Path, error: io::Error) -> Self {
        Self {
            verb: "restore",
            ..Self::new(path, error)
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn is_disk_full(&self) -> bool {
        atomic_file::is_full(&self.error)
    }

    pub(super) fn has_errno(&self, errno: nix::Error) -> bool {
        // Compare the texts, because the error of a temporary file has no `raw_os_error`.
        let text = io::Error::from(errno).to_string();
        self.error.to_string().starts_with(&text)
    }

    pub(super) fn to_cause(&self) -> FailureCause {
        use nix::errno::Errno::{EACCES, EDQUOT, EIO, ENOENT, ENOSPC, ENOTDIR, EPERM, EROFS};

        let mut usual = [EROFS, ENOSPC, EDQUOT, EIO, EACCES, EPERM, ENOENT, ENOTDIR].into_iter();
        let hidden = usual.find(|errno| self.has_errno(*errno));
        FailureCause {
            path: Some(self.path.display().to_string()),
            errno: self
                .error
                .raw_os_error()
                .or(hidden.map(|errno| errno as i32)),
            ..FailureCause::new(CauseKind::Write, TurnStep::Files)
        }
    }

    pub(super) fn reading(path: &Path, error: io::Error) -> Self {
        Self {
            verb: "read",
            path: path.to_owned(),
            error,
        }
    }
}

/// Returns the probable cause of a failed write and its remedy, to be appended to the error.
pub(super) fn explain(error: &io::Error) -> &'static str {
    if error.kind() == io::ErrorKind::ReadOnlyFilesystem {
        "; if the unit's ProtectSystem= is the cause, add the directory to ReadWritePaths= with `systemctl edit etcd-hooks`, or else check the disk and remount it"
    } else if error.kind() == io::ErrorKind::PermissionDenied && error.raw_os_error().is_some() {
        "; check the directory's owner and mode, and `lsattr`"
    } else {
        ""
    }
}

/// The way in which a staged path is installed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    PutFile,
    PutLink,
    PutDirectory,
    /// Sets the mode and the owner of an existing directory.
    Adjust(Option<u32>, Owner),
    Remove,
}

/// The staged change of one path. Its new content has a temporary name in the same directory.
/// Dropping this value removes that content, unless it has been installed.
#[derive(Debug)]
pub(crate) struct NewFile {
    pub(super) dest: PathBuf,
    pub(super) operation: Operation,
    /// The present name of `dest`, which differs from it inside a staged directory.
    place: PathBuf,
    /// The temporary path of the new content, relative to the descriptor in `old`.
    temporary: PathBuf,
    pub(super) was_directory: bool,
    /// The path of the old file, relative to an open directory descriptor. The descriptor keeps
    /// another user from redirecting the path by replacing the directory.
    pub(super) old: Target,
    /// The digest of the old file, or `None` if there is no old file. The digest is empty for
    /// an unreadable or oversized file.
    pub(super) old_digest: Option<String>,
    /// Whether to back up the old file, replacing any earlier backup.
    pub(super) is_backed_up: bool,
    /// Whether the old file is an outdated fact, of which no copy is kept.
    pub(super) is_disposable: bool,
    /// The warning to log if the old file is a symbolic link or has other hard links.
    pub(super) link_warning: Option<String>,
    /// The open handle of the new file, while it still needs to be synced.
    pub(super) unsynced: Option<fs::File>,
}

/// A temporary file with newly rendered content, for the check command to validate. The file is
/// removed on drop.
///
/// It has the same extension as the destination, because some commands depend on the extension.
pub(super) struct CheckedFile {
    pub(super) path: PathBuf,
    /// A guard that deletes the file on drop. Keep this field above `_directory`, because the
    /// deletion needs that directory descriptor to still be open.
    temporary: TempPath,
    _directory: Target,
    is_copy: bool,
}

/// Returns whether the file on disk already has the rendered content, regardless of its mode
/// and owner.
pub(super) fn is_in_place(path: &Rendered) -> bool {
    matches!(
        find_difference(path),
        Ok(None | Some(Difference::Attributes))
    )
}

/// Returns how the file on disk differs from this rendered file, or `None` if it is up to date.
///
/// # Errors
///
/// [`WriteError`] if the destination is a device or an unreadable file.
pub(super) fn find_difference(path: &Rendered) -> Result<Option<Difference>, WriteError> {
    let failed = |error| WriteError::new(&path.dest, error);
    let if_missing = (path.content != Content::Absent).then_some(Difference::Content);
    let Some(dest) = open(&path.dest).map_err(failed)? else {
        return Ok(if_missing);
    };
    let found = match fs::symlink_metadata(&*dest) {
        Ok(found) => found,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(if_missing),
        Err(error) => return Err(failed(error)),
    };
    if !found.is_file() && !found.is_symlink() && !found.is_dir() {
        return Err(failed(io::Error::other("not a regular file")));
    }

    // A symbolic link is never followed, so it differs from the file or directory behind it.
    let has_content = match &path.content {
        Content::File(bytes) => {
            found.is_file()
                && found.len() == bytes.len() as u64
                && read_file(&dest).map_err(failed)? == bytes[..]
        }
        Content::Directory => found.is_dir(),
        Content::Link(target) => {
            fs::read_link(&*dest).is_ok_and(|present| present.as_os_str() == target.as_os_str())
        }
        Content::Absent => false,
    };
    if !has_content {
        return Ok(Some(Difference::Content));
    }

    let differs = !has_attributes(&found, path.mode, path.owner);
    Ok(differs.then_some(Difference::Attributes))
}

/// Applies a template's `mode` and `owner` to `dest`, without changing its content.
pub(super) fn correct_attributes(
    dest: &Path,
    mode: Option<u32>,
    owner: Owner,
) -> Result<(), WriteError> {
    let correct = || {
        let target = open(dest)?.ok_or_else(|| missing_directory(dest))?;
        if directory::exists(&target) {
            return directory::adjust(&target, mode, owner);
        }

        let file = open_file(&target)?;
        let found = file.metadata()?;
        if has_attributes(&found, mode, owner) {
            return Ok(());
        }

        // Refuse a file with several hard links. A user may have linked another user's file to
        // `dest`, to make the hook change that file's mode or owner.
        if found.nlink() > 1 {
            return Err(io::Error::other(
                "its `mode` and `owner` would also apply to its other hard links; remove the file",
            ));
        }

        let present = Attributes::from_metadata(&found, Chown::Required);
        override_attributes(present, mode, owner)
            .apply(&file)
            .map(drop)
    };
    correct().map_err(|error| WriteError::new(dest, error))
}

fn override_attributes(mut attributes: Attributes, mode: Option<u32>, owner: Owner) -> Attributes {
    attributes.mode = mode.unwrap_or(attributes.mode);
    attributes.owner.user = owner.user.or(attributes.owner.user);
    attributes.owner.group = owner.group.or(attributes.owner.group);
    attributes
}

/// Returns whether a file has the given `mode` and `owner`. A mode, user or group that is `None`
/// matches any file.
pub(super) fn has_attributes(found: &Metadata, mode: Option<u32>, owner: Owner) -> bool {
    mode.is_none_or(|mode| mode == found.mode() & MODE_BITS) && owner.is_owner_of(found)
}

/// Returns the digest of what is at `path`, as [`Content::to_digest`] does. Returns an empty string
/// for an unreadable file, or a file above the size limit for rendered files.
pub(super) fn digest_path(path: &Path, found: &Metadata) -> String {
    if found.is_dir() {
        return Content::Directory.to_digest();
    }
    if let Ok(target) = fs::read_link(path) {
        return Content::Link(target).to_digest();
    }

    if found.len() > TEXT_BYTES_MAX as u64 {
        return String::new();
    }
    read_file(path)
        .map(|content| digest([&content[..]]))
        .unwrap_or_default()
}

/// Opens the parent directory of `dest`. Returns `None` if the directory does not exist.
pub(super) fn open(dest: &Path) -> io::Result<Option<Target>> {
    let path = std::path::absolute(dest)?;
    open_target(Path::new("/"), path, Missing::Tolerated)
}

/// Creates the missing parent directories of `file`, with mode 0755.
pub(super) fn create_directory_of(file: &Path) -> Result<(), WriteError> {
    let created = open_target(Path::new("/"), file, Missing::Created);
    created.map(drop).map_err(|error| WriteError {
        verb: "create",
        path: file.parent().unwrap_or(file).to_owned(),
        error,
    })
}

impl NewFile {
    /// Puts the new file at a temporary path for the `check` command to read. The path has the
    /// destination's extension, because some commands depend on it.
    ///
    /// Copies the file into `directory`, if given. Otherwise renames the file within the
    /// destination's directory.
    pub(super) fn begin_check(&self, directory: Option<&Path>) -> io::Result<CheckedFile> {
        let path = match directory {
            // Include a digest of the path, because files in different directories may have the same name.
            Some(directory) => beside(
                &directory.join(self.dest.file_name().unwrap_or_default()),
                &format!(
                    "{NEW}{:.8}-",
                    digest([self.dest.as_os_str().as_encoded_bytes()])
                ),
            ),
            None => beside(&self.place, NEW),
        };

        let target = open(&path)?.ok_or_else(|| missing_directory(&path))?;
        let temporary = atomic_file::reserve(target.to_path_buf())?;

        let is_copy = directory.is_some();
        if is_copy {
            copy(&self.temporary, &temporary)?;
        } else {
            fs::rename(&self.temporary, &temporary)?;
        }

        Ok(CheckedFile {
            path,
            temporary,
            _directory: target,
            is_copy,
        })
    }

    /// Reverts `begin_check` after the check command has run: renames the file back, or deletes the
    /// copy that was made for the check.
    pub(super) fn end_check(&self, checked: CheckedFile) -> io::Result<()> {
        if !checked.is_copy {
            fs::rename(&checked.temporary, &self.temporary)?;
        }
        drop(checked);
        Ok(())
    }

    /// Replaces the staged content by a synced copy of `source`, with its extended attributes.
    pub(super) fn copy_from(&mut self, source: &Path) -> io::Result<()> {
        self.unsynced = None;
        self.link_warning = None;
        remove_if_exists(&self.temporary)?;
        copy(source, &self.temporary)
    }

    pub(super) fn error(&self, error: io::Error) -> WriteError {
        WriteError::new(&self.dest, error)
    }

    fn sync(&self) -> io::Result<()> {
        self.unsynced.iter().try_for_each(fs::File::sync_all)
    }

    /// Syncs and closes the new file. A file that is open for writing cannot be executed.
    pub(super) fn close(&mut self) -> Result<(), WriteError> {
        self.sync().map_err(|error| self.error(error))?;
        self.unsynced = None;
        Ok(())
    }

    /// Returns whether the old path must be removed, because no rename can replace it.
    pub(super) fn needs_clearing(&self) -> bool {
        match self.operation {
            Operation::PutFile | Operation::PutLink => self.was_directory,
            Operation::PutDirectory | Operation::Remove => true,
            Operation::Adjust(..) => false,
        }
    }

    /// Puts the new content in place. The caller must keep and clear the old path first, and sync
    /// the directory afterwards.
    pub(super) fn install(&self) -> io::Result<()> {
        self.sync()?;
        match self.operation {
            Operation::PutFile | Operation::PutLink | Operation::PutDirectory => {
                install(&self.temporary, &self.old)
            }
            Operation::Adjust(mode, owner) => directory::adjust(&self.old, mode, owner),
            Operation::Remove => Ok(()),
        }
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        let _ = directory::remove_temporary(&self.temporary);
    }
}

/// Returns whether installing `new` takes at most one rename, and so is atomic without a journal.
pub(super) fn is_atomic(new: &[NewFile]) -> bool {
    match new {
        [] => true,
        [file] => matches!(file.operation, Operation::PutFile) && !file.was_directory,
        _ => false,
    }
}

/// Syncs open files or directories to disk. Each comes with the path to report if its sync fails.
pub(super) fn sync_each(files: Vec<(PathBuf, fs::File)>) -> Result<(), WriteError> {
    files.into_iter().try_for_each(|(dest, file)| {
        file.sync_all()
            .map_err(|error| WriteError::new(&dest, error))
    })
}

/// The inode, size and ctime of each file in a list, used to detect changes. An item is `None` if
/// the file is missing or inaccessible.
pub(super) type Signature = Vec<Option<[u64; 4]>>;

/// Returns the inode, size and ctime of each file, for detecting changes.
pub(super) fn signature(paths: &[PathBuf]) -> Signature {
    let of_file = |path: &PathBuf| Some(sign(&fs::symlink_metadata(path).ok()?));
    paths.iter().map(of_file).collect()
}

pub(super) fn sign(found: &Metadata) -> [u64; 4] {
    let changed = [found.ctime(), found.ctime_nsec()].map(i64::cast_unsigned);
    [found.ino(), found.len(), changed[0], changed[1]]
}

pub(super) fn missing_directory(dest: &Path) -> io::Error {
    let directory = dest.parent().unwrap_or(dest).display();
    io::Error::other(format!(
        "the directory {directory} does not exist; create it, or give the template `create-dirs: true`"
    ))
}

/// Renames a file over another. A mount point cannot be replaced, so it is overwritten in place.
pub(super) fn install(from: &Path, to: &Path) -> io::Result<()> {
    fault_point()?;
    match fs::rename(from, to) {
        Err(error) if atomic_file::is_mount_point(to, &error) => {}
        renamed => return renamed,
    }

    let source = open_file(from)?;
    let attributes = Attributes::from_metadata(&source.metadata()?, Chown::Required);
    atomic_file::overwrite(to, source, attributes).map(drop)
}

/// Hard-links `from` to `to`, or copies the file if linking fails. Returns whether `from` exists.
pub(super) fn duplicate(from: &Path, to: &Path) -> io::Result<bool> {
    fault_point()?;
    remove_if_exists(to)?;
    match fs::hard_link(from, to) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(_) => copy(from, to).map(|()| true),
    }
}

/// Returns a temporary path beside `path`, named so that services do not load the file:
///
/// - It starts with the dot of `prefix`, so shells, nginx, cron and sudo skip it.
/// - It ends with `~`, so logrotate and apt skip it.
/// - It lacks the original extension, because in Go programs `*.conf` also matches dotfiles.
pub(super) fn to_temporary(path: &Path, prefix: &str) -> PathBuf {
    let name = digest([path.file_name().unwrap_or_default().as_encoded_bytes()]);
    path.with_file_name(format!("{prefix}{name:.16}~"))
}

/// Removes the temporary files that a killed process left beside `dest`.
pub(super) fn remove_temporaries(dest: &Path) -> io::Result<()> {
    let Some(dest) = open(dest)? else {
        return Ok(());
    };

    let paths = [NEW, KEPT, migrate::UNDO]
        .map(|prefix| [beside(&dest, prefix), to_temporary(&dest, prefix)]);
    let mut found = paths
        .iter()
        .flatten()
        .filter(|path| path.symlink_metadata().is_ok());
    found.try_for_each(|path| directory::remove_temporary(path))
}

/// Reads the extended attributes of `path`. Returns `None` if it is missing or is not a regular
/// file.
pub(super) fn read_extended(path: &Path) -> io::Result<Option<ExtendedAttributes>> {
    let is_file = path.symlink_metadata().is_ok_and(|found| found.is_file());
    is_file
        .then(|| ExtendedAttributes::read(&open_file(path)?))
        .transpose()
}

fn beside(path: &Path, prefix: &str) -> PathBuf {
    let mut name = OsString::from(prefix);
    name.push(path.file_name().unwrap_or_default());
    path.with_file_name(name)
}

/// Opens a regular file for reading. Refuses symbolic links and pipes, which an untrusted user may
/// have planted at `path`.
pub(super) fn open_file(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(UNTRUSTED.bits())
        .open(path)?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::other("not a regular file"))
    }
}

pub(super) fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    open_file(path)?.read_to_end(&mut content)?;
    Ok(content)
}

/// Copies a file and its attributes to a new path. A symbolic link is copied as a link. A failed copy leaves no file behind.
pub(super) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    if fs::symlink_metadata(from)?.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }

    let source = open_file(from)?;
    // Preserve the owner on a best-effort basis, because `chown` needs root.
    let attributes = Attributes::from_metadata(&source.metadata()?, Chown::IfPossible);
    let extended = ExtendedAttributes::read(&source)?;
    atomic_file::create_with(to, source, attributes, Some(&extended)).map(drop)
}

#[cfg(test)]
mod tests;
