//! Keeps a hook's copies and keys on a tmpfs if it writes a file to one, because that file may be a
//! secret that must stay off the disk. They then survive a restart of the hook, but not a reboot.
//!
//! They are in a private directory below `/dev/shm`, whose random name is in the file `NAME.volatile`.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

use oxetcd_system::host::atomic_file::{MODE_BITS, remove_if_exists};

use super::backup;
use super::state_file::RenderRecord;
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// The tmpfs that every Linux host has, and on which every user may write.
const SHARED_MEMORY: &str = "/dev/shm";

const PREFIX: &str = "etcd-hook.";
const MODE: u32 = 0o700;

impl StatePlan {
    /// Returns whether a path on a tmpfs is missing although the hook has written it, as after a reboot.
    pub(crate) fn has_lost_volatile_files(&self, record: &RenderRecord) -> bool {
        let mut dests = self.list_volatile_dests();
        dests.any(|dest| record.has_written(dest) && dest.symlink_metadata().is_err())
    }

    /// Returns whether this version of the hook has a file on a tmpfs, or the one before or after it does.
    /// Both versions share their saved keys.
    pub(crate) fn has_volatile_files(&self) -> bool {
        let mut versions = self.previous.as_deref().into_iter().chain([self]);
        self.has_volatile_successor
            || versions.any(|plan| plan.list_volatile_dests().next().is_some())
    }

    /// Lists the hook's paths that are on a tmpfs, while its state directory is not.
    fn list_volatile_dests(&self) -> impl Iterator<Item = &PathBuf> {
        let files = self.files.iter().filter(|file| !file.is_absent());
        let dests = files.map(|file| &file.dest);
        dests.filter(|dest| backup::locate(self, dest).is_none())
    }

    /// Returns the path from which to read the saved keys of this `kind`, such as `release`.
    pub(crate) fn find_saved_keys(&self, kind: &str) -> PathBuf {
        let volatile = find(&self.state, kind).filter(|path| path.exists());
        volatile.unwrap_or_else(|| self.state.with_extension(kind))
    }

    /// Returns the path at which to save keys of this `kind`, and removes them from the other place.
    pub(crate) fn place_saved_keys(&self, kind: &str) -> io::Result<PathBuf> {
        let durable = self.state.with_extension(kind);
        if self.has_volatile_files() {
            remove_if_exists(&durable)?;
            return reserve(&self.state, kind);
        }

        if let Some(volatile) = find(&self.state, kind) {
            remove_if_exists(&volatile)?;
        }
        Ok(durable)
    }
}

/// Returns the path of a file in the directory of the hook with the state file `state`, if that directory exists.
pub(crate) fn find(state: &Path, name: &str) -> Option<PathBuf> {
    Some(find_directory(state)?.join(name))
}

/// Does the same as [`find`], but creates a missing directory.
pub(crate) fn reserve(state: &Path, name: &str) -> io::Result<PathBuf> {
    if let Some(path) = find(state, name) {
        return Ok(path);
    }

    let directory = tempfile::Builder::new()
        .prefix(PREFIX)
        .permissions(Permissions::from_mode(MODE))
        .tempdir_in(SHARED_MEMORY)?;
    saved_file::write(&to_pointer(state), &directory.path())?;
    Ok(directory.keep().join(name))
}

/// Removes the hook's directory with all that it holds.
pub(crate) fn remove(state: &Path) -> io::Result<()> {
    match find_directory(state).map(fs::remove_dir_all) {
        Some(Err(error)) if error.kind() != ErrorKind::NotFound => Err(error),
        Some(_) | None => remove_if_exists(&to_pointer(state)),
    }
}

fn find_directory(state: &Path) -> Option<PathBuf> {
    let directory: PathBuf = saved_file::peek(&to_pointer(state))?;

    // After a reboot, another user could have created a directory of that name.
    let found = directory.symlink_metadata().ok()?;
    let is_private = found.uid() == geteuid().as_raw() && found.mode() & MODE_BITS == MODE;
    (found.is_dir() && is_private && directory.starts_with(SHARED_MEMORY)).then_some(directory)
}

fn to_pointer(state: &Path) -> PathBuf {
    state.with_extension("volatile")
}
