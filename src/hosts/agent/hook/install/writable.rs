//! Finds the destinations that a hook cannot write, before a change needs to write them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use nix::unistd::{AccessFlags, access};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use oxetcd_fleet::site::is_sandboxed;
use oxetcd_hookfile::schema::path_item::PathKind;
use oxetcd_hookfile::wanted::Content;

use crate::hook::output::{WriteError, explain};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::state_file::RenderRecord;

/// Returns a warning for each place in which the hook could not replace its files.
pub(crate) fn list_warnings(plan: &StatePlan) -> Vec<String> {
    let mut dests = Vec::from_iter(plan.hook.templates.iter().map(|file| file.dest.clone()));
    for item in &plan.hook.paths {
        match item.kind {
            PathKind::Copy(_) | PathKind::Link(_) => dests.push(item.dest.clone()),
            PathKind::CopyDir(_) => dests.push(item.dest.join("*")),
            // These paths need no write once they are as wanted.
            PathKind::Directory | PathKind::Absent => {}
        }
    }

    let mut warnings = BTreeMap::new();
    for dest in &dests {
        if let Some((place, error)) = find_obstacle(dest) {
            let text = format!(
                "cannot write {}: {error}{}",
                dest.display(),
                explain(&error)
            );
            warnings.entry(place).or_insert(text);
        }
    }
    warnings.into_values().collect()
}

/// Returns a file that the hook has applied, or its state file, if that file has become read-only.
pub(crate) fn find_read_only<'a>(
    plan: &'a StatePlan,
    record: &'a RenderRecord,
) -> Option<&'a Path> {
    // These paths may never have needed a write.
    let unwritten = [Content::Absent.to_digest(), Content::Directory.to_digest()];
    for (dest, digest) in &record.files {
        // The hook may have adopted a file that its sandbox has never let it write.
        let was_writable = !unwritten.contains(digest) && !is_sandboxed(&dest.to_string_lossy());
        if was_writable && is_read_only(dest) {
            return Some(dest.as_path());
        }
    }

    is_read_only(&plan.state).then_some(plan.state.as_path())
}

/// Returns whether a write has failed with `error` because this host's disk has become read-only, and
/// not because the hook names a path that was never writable.
pub(crate) fn is_disk_read_only(
    plan: &StatePlan,
    record: &RenderRecord,
    error: &WriteError,
) -> bool {
    error.has_errno(nix::Error::EROFS)
        && (!is_mounted_read_only(error.path()) || find_read_only(plan, record).is_some())
}

/// Returns whether a real write beside `dest` fails with `EROFS`. After a disk error, ext4 refuses
/// all writes although its mount stays writable, which is all that `access` looks at.
pub(super) fn is_read_only(dest: &Path) -> bool {
    let Some(directory) = find_directory(dest) else {
        return false;
    };

    // The file has no name, so no program can see it.
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let created = rustix::fs::open(directory, flags, Mode::empty());
    matches!(created, Err(Errno::ROFS)) || is_mounted_read_only(dest)
}

fn is_mounted_read_only(dest: &Path) -> bool {
    find_obstacle(dest).is_some_and(|(_, error)| error.kind() == io::ErrorKind::ReadOnlyFilesystem)
}

fn find_directory(dest: &Path) -> Option<&Path> {
    dest.ancestors().skip(1).find(|path| path.is_dir())
}

/// Returns the path that prevents a replacement of `dest`, and the system's error.
fn find_obstacle(dest: &Path) -> Option<(&Path, io::Error)> {
    let directory = find_directory(dest)?;
    if let Err(errno) = access(directory, AccessFlags::W_OK) {
        return Some((directory, errno.into()));
    }

    // A rename ignores the file's mode, but not an immutable flag or a mount on the file.
    if dest.is_symlink() {
        return None;
    }
    match access(dest, AccessFlags::W_OK) {
        Err(errno @ (nix::Error::EPERM | nix::Error::EROFS)) => Some((dest, errno.into())),
        Ok(()) | Err(_) => None,
    }
}
