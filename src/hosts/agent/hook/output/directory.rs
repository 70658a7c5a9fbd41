//! Operations on the directories that a hook owns. None of them deletes another program's file.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use nix::libc::{O_DIRECTORY, O_NOFOLLOW};

use oxetcd_system::host::atomic_file::{Attributes, Chown, Owner};

use super::{KEPT, NEW, fault_point, override_attributes};

const NEW_DIRECTORY_MODE: u32 = 0o755;

/// Returns whether `path` is a directory, and not a link to one.
pub(crate) fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

/// Returns whether `dest` lies below an owned path that is not a directory at present. Such a
/// destination counts as absent, because following a link there would reach a foreign file.
pub(crate) fn is_unreachable(dest: &Path, is_owned: impl Fn(&Path) -> bool) -> bool {
    dest.ancestors()
        .skip(1)
        .any(|above| is_owned(above) && !exists(above))
}

/// Returns `dest` with the symbolic links in its directories resolved.
pub(crate) fn resolve(dest: &Path) -> PathBuf {
    let resolved = || Some(dest.parent()?.canonicalize().ok()?.join(dest.file_name()?));
    resolved().unwrap_or_else(|| dest.components().collect())
}

/// Creates a directory, which is private until it has its owner.
pub(crate) fn create(path: &Path, mode: Option<u32>, owner: Owner) -> io::Result<()> {
    DirBuilder::new().mode(0o700).create(path)?;
    adjust(path, mode.or(Some(NEW_DIRECTORY_MODE)), owner)
}

/// Sets the mode and the owner of a directory, durably.
pub(crate) fn adjust(path: &Path, mode: Option<u32>, owner: Owner) -> io::Result<()> {
    fault_point()?;
    let directory = open(path)?;
    let present = Attributes::from_metadata(&directory.metadata()?, Chown::Required);
    override_attributes(present, mode, owner).apply(&directory)?;
    directory.sync_all()
}

/// Returns an entry that would remain in a directory after the removals. Ignores temporary files.
pub(crate) fn find_remaining(
    path: &Path,
    is_removed: impl Fn(&Path) -> bool,
) -> io::Result<Option<PathBuf>> {
    for entry in fs::read_dir(path)? {
        let entry = entry?.path();
        if !is_temporary(&entry) && !is_removed(&entry) {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// Fails unless the removals leave a directory empty.
pub(crate) fn require_empty(path: &Path, is_removed: impl Fn(&Path) -> bool) -> io::Result<()> {
    match find_remaining(path, is_removed)? {
        None => Ok(()),
        Some(entry) => Err(io::Error::other(format!(
            "it is a directory that contains {}, and hooks delete nothing recursively; empty it first",
            entry.file_name().unwrap_or_default().display()
        ))),
    }
}

/// Removes a file, a link or an empty directory. A directory with content stays.
pub(crate) fn remove_unless_filled(path: &Path) -> io::Result<()> {
    let removed = path.symlink_metadata().and_then(|found| {
        fault_point()?;
        if found.is_dir() {
            fs::remove_dir(path)
        } else {
            fs::remove_file(path)
        }
    });

    match removed {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty
            ) =>
        {
            Ok(())
        }
        removed => removed,
    }
}

/// Removes a temporary file, or a temporary directory with the temporary entries in it.
pub(crate) fn remove_temporary(path: &Path) -> io::Result<()> {
    if let Ok(directory) = open(path) {
        // Go through the descriptor, so that a user cannot exchange the directory for a link.
        for entry in fs::read_dir(format!("/proc/self/fd/{}", directory.as_raw_fd()))? {
            let entry = entry?.path();
            if is_temporary(&entry) {
                remove_temporary(&entry)?;
            }
        }
    }
    remove_unless_filled(path)
}

pub(crate) fn is_temporary(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with(NEW) || name.starts_with(KEPT)
}

fn open(path: &Path) -> io::Result<fs::File> {
    OpenOptions::new()
        .read(true)
        .custom_flags(O_DIRECTORY | O_NOFOLLOW)
        .open(path)
}
