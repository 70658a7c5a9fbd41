//! Opens the directory of a file that root writes, so that no user can have root write to a file of another one.

use std::ffi::OsStr;
use std::fs::{File, Permissions};
use std::io;
use std::ops::Deref;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, openat, readlinkat};
use nix::sys::stat::{Mode, fstatat, mkdirat};
use nix::unistd::geteuid;

/// Maximum number of symbolic links that are followed.
pub const LINKS_MAX: usize = 40;

/// The path of a file whose directory is open: replacing a directory above it has no effect any more.
#[derive(Debug)]
pub struct Target {
    path: PathBuf,
    directory: File,
}

/// Reads the symbolic link at `target`.
///
/// # Errors
///
/// There is no link, or a user other than root can change it.
pub fn read_link_at(target: &Target) -> io::Result<PathBuf> {
    let name = target.path.file_name().unwrap_or_default();
    read_trusted_link(&target.directory, name)
}

impl Deref for Target {
    type Target = Path;

    fn deref(&self) -> &Path {
        &self.path
    }
}

/// The handling of a missing directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// Report it.
    Tolerated,
    /// Create it, with mode 0755.
    Created,
}

/// Opens the directory of a path with `root` as `/`; `None` if it does not exist and is not to be created.
///
/// # Errors
///
/// A directory cannot be opened or created, is another kind of file, or is reached by a symbolic link of a user other
/// than root; or there are too many symbolic links.
pub fn open_target(
    root: &Path,
    path: impl AsRef<Path>,
    missing: Missing,
) -> io::Result<Option<Target>> {
    let path = path.as_ref();
    let mut rest = components(path);
    if rest.is_empty() {
        return Err(io::Error::other("the root directory is not a file"));
    }
    let name = rest.remove(0);
    let mut above = Vec::new();
    let mut directory = File::open(root)?;
    let mut links = 0;
    while let Some(part) = rest.pop() {
        if part.as_os_str() == ".." {
            directory = above.pop().unwrap_or(directory);
            continue;
        }
        match open_directory(&directory, part.as_os_str()) {
            Ok(below) => above.push(std::mem::replace(&mut directory, below)),
            Err(Errno::ENOENT) if missing == Missing::Tolerated => return Ok(None),
            Err(Errno::ENOENT) => {
                let below = create_directory(&directory, part.as_os_str())?;
                above.push(std::mem::replace(&mut directory, below));
            }
            Err(Errno::ELOOP | Errno::ENOTDIR) => {
                let target = read_trusted_link(&directory, part.as_os_str())?;
                links += 1;
                if links > LINKS_MAX {
                    let shown = path.display();
                    let message = format!("{shown} has more than {LINKS_MAX} symbolic links");
                    return Err(io::Error::other(message));
                }
                if target.is_absolute() && !above.is_empty() {
                    directory = above.swap_remove(0);
                    above.clear();
                }
                rest.extend(components(&target));
            }
            Err(error) => return Err(error.into()),
        }
    }
    let path = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd()));
    Ok(Some(Target {
        path: path.join(name),
        directory,
    }))
}

/// The components of a path, the last one first.
pub fn components(path: &Path) -> Vec<PathBuf> {
    let mut components: Vec<PathBuf> = path
        .components()
        .filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir))
        .map(|part| PathBuf::from(part.as_os_str()))
        .collect();
    components.reverse();
    components
}

/// Opens a directory as a part of a path: that needs no permission to read it.
fn open_directory(above: &File, name: &OsStr) -> nix::Result<File> {
    open_directory_for(OFlag::O_PATH, above, name)
}

fn open_directory_for(access: OFlag, above: &File, name: &OsStr) -> nix::Result<File> {
    let flags = access | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    openat(above, name, flags, Mode::empty()).map(File::from)
}

fn create_directory(above: &File, name: &OsStr) -> io::Result<File> {
    match mkdirat(above, name, Mode::S_IRWXU) {
        Ok(()) => {
            let created = open_directory_for(OFlag::O_RDONLY, above, name)?;
            created.set_permissions(Permissions::from_mode(0o755))?;
            Ok(created)
        }
        // Another process was faster.
        Err(Errno::EEXIST) => Ok(open_directory(above, name)?),
        Err(error) => Err(error.into()),
    }
}

/// The target of a symbolic link that belongs to root, or to the user of this process, in a directory where no other
/// user can replace it.
fn read_trusted_link(directory: &File, name: &OsStr) -> io::Result<PathBuf> {
    const TYPE: u32 = 0o170_000;
    const LINK: u32 = 0o120_000;
    const STICKY: u32 = 0o1000;
    let shown = name.to_string_lossy();
    let found = fstatat(directory, name, AtFlags::AT_SYMLINK_NOFOLLOW)?;
    if found.st_mode & TYPE != LINK {
        return Err(io::Error::other(format!("{shown} is not a directory")));
    }
    let above = directory.metadata()?;
    let is_trusted = |user: u32| user == 0 || user == geteuid().as_raw();
    let is_shared = above.mode() & 0o022 != 0 && above.mode() & STICKY == 0;
    if !is_trusted(found.st_uid) || !is_trusted(above.uid()) || is_shared {
        return Err(io::Error::other(format!(
            "{shown} is a symbolic link that a user other than root can change; use the path that it leads to"
        )));
    }
    Ok(PathBuf::from(readlinkat(directory, name)?))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_target_is_in_the_directory_that_was_opened() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = directory.path();
        fs::create_dir_all(root.join("a/b")).expect("a directory");
        symlink("/a/b", root.join("link")).expect("a link");
        assert!(
            open_target(root, "/new/x", Missing::Tolerated)
                .expect("it is missing")
                .is_none()
        );
        for (path, expected) in [
            ("/link/x", "a/b/x"),
            ("/link/../y", "a/y"),
            ("/new/dir/z", "new/dir/z"),
        ] {
            let target = open_target(root, path, Missing::Created)
                .expect("a path")
                .expect("created");
            fs::write(&*target, path).expect("a file");
            assert_eq!(
                fs::read_to_string(root.join(expected)).expect("a file"),
                path
            );
        }
        // The directory is replaced by a link while it is open.
        let target = open_target(root, "/a/b/w", Missing::Tolerated)
            .expect("a path")
            .expect("open");
        fs::rename(root.join("a/b"), root.join("a/moved")).expect("renamed");
        symlink("/new", root.join("a/b")).expect("a link");
        fs::write(&*target, "w").expect("a file");
        assert!(root.join("a/moved/w").exists() && !root.join("new/w").exists());
    }

    #[test]
    fn links_that_another_user_can_change_are_not_followed() {
        let directory = tempfile::tempdir().expect("a directory");
        let root = directory.path();
        fs::create_dir_all(root.join("shared")).expect("a directory");
        fs::create_dir_all(root.join("etc")).expect("a directory");
        symlink("/etc", root.join("shared/link")).expect("a link");
        let open = || open_target(root, "/shared/link/x", Missing::Tolerated);
        assert!(open().expect("trusted").is_some());
        fs::set_permissions(root.join("shared"), Permissions::from_mode(0o777)).expect("changed");
        assert!(
            open()
                .expect_err("anyone may replace it")
                .to_string()
                .contains("other than root")
        );
        fs::set_permissions(root.join("shared"), Permissions::from_mode(0o1777)).expect("changed");
        assert!(open().expect("only its owner may replace it").is_some());
        if geteuid().is_root() {
            std::os::unix::fs::lchown(root.join("shared/link"), Some(1000), None).expect("changed");
            assert!(open().is_err());
        }
    }
}
