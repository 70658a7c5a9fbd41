//! File operations. Content is written to a temporary file, synced and renamed, so that readers see no partial file.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::Path;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::unistd::{AccessFlags, access};

use oxetcd_system::host::atomic_file::{self, Attributes, Chown, MODE_BITS, Owner};

use super::root;

/// The name under which a file is written before it is renamed to its target.
pub(super) const TEMPORARY: &str = ".etcd-cloudinit.new";

/// Maximum size in bytes of a file whose text `read_siblings` returns.
const TEXT_BYTES_MAX: u64 = 1 << 20;

/// A UID and a GID. `None` leaves that ID unchanged.
pub(super) type Ids = (Option<u32>, Option<u32>);

pub(super) struct FileSpec<'c> {
    pub(super) content: &'c [u8],
    pub(super) mode: u32,
    /// The owner to set, or `None` for the default owner of a new file.
    pub(super) owner: Option<Ids>,
}

impl FileSpec<'_> {
    /// Returns whether `target` already has this content, mode and owner.
    pub(super) fn is_current(&self, target: &Path) -> bool {
        let Ok(found) = fs::symlink_metadata(target) else {
            return false;
        };

        found.is_file()
            && self.attributes().owner.is_owner_of(&found)
            && found.mode() & MODE_BITS == self.mode
            && u64::try_from(self.content.len()) == Ok(found.len())
            && read(target, found.len()).is_ok_and(|content| content == self.content)
    }

    /// Writes the file, creating missing parent directories.
    ///
    /// # Errors
    ///
    /// A directory or the file cannot be created, written, synced or renamed. No temporary file is left behind.
    pub(super) fn write(&self, target: &Path) -> io::Result<Written> {
        create_parent_of(target)?;
        let (owned, in_place) = match self.replace(target) {
            Err(error) if atomic_file::is_mount_point(target, &error) => (
                atomic_file::overwrite(target, self.content, self.attributes())?,
                true,
            ),
            replaced => (replaced?, false),
        };
        Ok(Written { owned, in_place })
    }

    /// Replaces the file atomically. Returns whether setting the owner was permitted.
    ///
    /// # Errors
    ///
    /// The file cannot be created, written, synced or renamed. No temporary file is left behind.
    fn replace(&self, target: &Path) -> io::Result<bool> {
        let temporary = atomic_file::reserve(target.with_file_name(TEMPORARY))?;
        let owned = atomic_file::create(&temporary, self.content, self.attributes())?;
        atomic_file::commit(&temporary, target)?;
        Ok(owned)
    }

    fn attributes(&self) -> Attributes {
        to_attributes(self.mode, self.owner)
    }
}

/// Builds the attributes for a new file or directory. The owner is applied only if this process is permitted to chown.
pub(super) fn to_attributes(mode: u32, owner: Option<Ids>) -> Attributes {
    let (user, group) = owner.unwrap_or_default();
    let owner = Owner { user, group };
    let chown = Chown::IfPermitted;
    Attributes { mode, owner, chown }
}

/// Reads up to `bytes_max` bytes of a regular file. Does not block if the path is a FIFO.
///
/// # Errors
///
/// The file cannot be read, or is not a regular file.
pub(super) fn read(target: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(OFlag::O_NONBLOCK.bits())
        .open(target)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }

    let mut content = Vec::new();
    file.take(bytes_max).read_to_end(&mut content)?;
    Ok(content)
}

pub(super) struct Written {
    /// Whether the file has the requested owner. False if `chown` was not permitted.
    pub(super) owned: bool,
    /// Whether the file was overwritten in place. That is necessary if the file is a mount point,
    /// which cannot be replaced.
    pub(super) in_place: bool,
}

pub(super) fn parent_of(target: &Path) -> io::Result<&Path> {
    let none = || io::Error::other("the root directory is not a file");
    target.parent().ok_or_else(none)
}

/// Creates the missing parent directories of `target`, with mode 0755.
///
/// # Errors
///
/// A directory cannot be created, for example because a file is in its place.
pub(super) fn create_parent_of(target: &Path) -> io::Result<()> {
    let ancestors = parent_of(target)?.ancestors();
    let missing = Vec::from_iter(ancestors.take_while(|path| !path.is_dir()));

    for directory in missing.iter().rev() {
        fs::create_dir(directory)?;
        fs::set_permissions(directory, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Checks that a file can be written at a path.
///
/// # Errors
///
/// The path is a directory, one of its ancestors is not a directory, or its nearest existing ancestor is not writable.
pub(super) fn check_writable(root: &Path, path: &str) -> io::Result<()> {
    let target = root::resolve_parent(root, path)?;
    if fs::symlink_metadata(&target).is_ok_and(|found| found.is_dir()) {
        return Err(io::Error::other(
            "it is a directory, expected a file or no entry",
        ));
    }

    for ancestor in target.ancestors().skip(1) {
        match fs::symlink_metadata(ancestor) {
            Ok(found) if found.is_dir() => {
                return access(ancestor, AccessFlags::W_OK)
                    .map_err(|errno| to_error(ancestor, errno));
            }
            Ok(_) => {
                let message = format!("{} is not a directory", ancestor.display());
                return Err(io::Error::other(message));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // Fail on any other error, because creating directories would not fix it. An example is
            // a path component that is a regular file.
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns an error that names `path`, and keeps the kind of `errno`.
pub(super) fn to_error(path: impl AsRef<Path>, errno: Errno) -> io::Error {
    let message = format!("{}: {}", path.as_ref().display(), errno.desc());
    io::Error::new(io::Error::from(errno).kind(), message)
}

/// Returns whether anything exists at `target`, even a dangling symbolic link.
pub(super) fn exists(target: &Path) -> bool {
    fs::symlink_metadata(target).is_ok()
}

/// Removes a file, and syncs its directory so that the removal survives a crash.
///
/// # Errors
///
/// Fails if the file is missing or cannot be removed. Also fails if the sync fails, although the
/// file is gone by then.
pub(super) fn remove(target: &Path) -> io::Result<()> {
    fs::remove_file(target)?;
    atomic_file::sync_directory_of(target)
}

/// Reads the non-hidden files that are in the same directory as `target` and end in `extension`.
/// Returns their contents, keyed by file name without the extension.
///
/// The content is `None` unless the file is a regular UTF-8 file of at most 1 MiB.
///
/// # Errors
///
/// The directory does not exist or cannot be read.
pub(super) fn read_siblings(
    target: &Path,
    extension: &str,
) -> io::Result<BTreeMap<String, Option<String>>> {
    let mut texts = BTreeMap::new();
    for entry in fs::read_dir(parent_of(target)?)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some(name) = name
            .strip_suffix(extension)
            .filter(|name| !name.starts_with('.'))
        else {
            continue;
        };

        let target = entry.path();
        let small = fs::symlink_metadata(&target)
            .is_ok_and(|found| found.is_file() && found.len() <= TEXT_BYTES_MAX);
        let text = if small {
            fs::read_to_string(&target).ok()
        } else {
            None
        };
        texts.insert(String::from(name), text);
    }
    Ok(texts)
}

/// Returns whether a unit file is a link to `/dev/null`, which is how systemd masks a unit.
pub(super) fn is_mask(target: &Path) -> bool {
    fs::read_link(target).is_ok_and(|target| target == Path::new("/dev/null"))
}

/// Returns whether a unit file is empty, which systemd treats as masked.
pub(super) fn is_empty(target: &Path) -> bool {
    fs::symlink_metadata(target).is_ok_and(|found| found.is_file() && found.len() == 0)
}

/// Links a unit file to `/dev/null`.
///
/// # Errors
///
/// A directory or the link cannot be created, renamed or synced.
pub(super) fn mask(target: &Path) -> io::Result<()> {
    create_parent_of(target)?;
    let temporary = atomic_file::reserve(target.with_file_name(TEMPORARY))?;
    symlink("/dev/null", &temporary)?;
    atomic_file::commit(&temporary, target)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(content: &[u8], mode: u32) -> FileSpec<'_> {
        FileSpec {
            content,
            mode,
            owner: None,
        }
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).expect("a directory");
        let name = |entry: io::Result<fs::DirEntry>| entry.expect("an entry").file_name();
        entries
            .map(|entry| name(entry).to_string_lossy().into_owned())
            .collect()
    }

    #[test]
    fn a_file_is_replaced_and_no_temporary_file_is_left() {
        let directory = tempfile::tempdir().expect("a directory");
        let target = directory.path().join("a/b/file");
        let file = spec(b"x", 0o4755);
        assert!(!file.is_current(&target));
        assert!(file.write(&target).expect("a file").owned);
        assert!(file.is_current(&target));
        assert!(!spec(b"y", 0o4755).is_current(&target));
        assert!(!spec(b"x", 0o755).is_current(&target));
        // A temporary file of an interrupted run is replaced.
        fs::write(directory.path().join("a/b").join(TEMPORARY), "half").expect("a file");
        spec(b"new", 0o600).write(&target).expect("a file");
        assert_eq!(names(&directory.path().join("a/b")), ["file"]);
        assert_eq!(fs::read(&target).expect("a file"), b"new");
    }

    #[test]
    fn a_pipe_is_not_waited_for() {
        let directory = tempfile::tempdir().expect("a directory");
        let target = directory.path().join("pipe");
        nix::unistd::mkfifo(&target, nix::sys::stat::Mode::S_IRWXU).expect("a pipe");
        assert!(read(&target, 1).is_err());
        spec(b"x", 0o644).write(&target).expect("a file");
        assert_eq!(read(&target, 10).expect("a file"), b"x");
    }

    #[test]
    fn a_failed_write_leaves_nothing() {
        let directory = tempfile::tempdir().expect("a directory");
        let target = directory.path().join("taken");
        fs::create_dir_all(target.join("inside")).expect("a directory");
        assert!(spec(b"x", 0o644).write(&target).is_err());
        assert_eq!(names(directory.path()), ["taken"]);
        assert!(check_writable(directory.path(), "/taken").is_err());
        assert!(check_writable(directory.path(), "/taken/inside/new").is_ok());
        fs::write(directory.path().join("file"), "").expect("a file");
        assert!(check_writable(directory.path(), "/file/below").is_err());
    }

    #[test]
    fn a_symbolic_link_is_replaced_not_followed() {
        let directory = tempfile::tempdir().expect("a directory");
        let (target, link) = (
            directory.path().join("target"),
            directory.path().join("link"),
        );
        fs::write(&target, "old").expect("a file");
        symlink(&target, &link).expect("a link");
        spec(b"x", 0o644).write(&link).expect("a file");
        assert_eq!(fs::read(&target).expect("a file"), b"old");
        mask(&link).expect("a link");
        assert!(is_mask(&link) && !is_empty(&link));
    }
}
