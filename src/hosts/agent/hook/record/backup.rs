//! Backups of rendered files. They are kept in the state directory, because a service might load a
//! backup that is stored next to its configuration file.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use oxetcd_system::host::atomic_file;

use super::migrate;
use super::owned::OwnedPaths;
use super::state_file::RenderRecord;
use super::unchecked::restore_old_files;
use crate::hook::output::{self, NEW};
use crate::hook::plan::state::StatePlan;

/// Returns the path for the backup of `dest`.
///
/// A file on a tmpfs may contain secrets that must stay off the disk. For such a file, returns
/// `None` if the backup would be on a disk.
pub(crate) fn locate(plan: &StatePlan, dest: &Path) -> Option<PathBuf> {
    locate_in("backups", &plan.state, dest)
}

/// Returns the path at which `dest` is saved when it is removed. No backup overwrites that copy,
/// and `systemd-tmpfiles` deletes it when it is old.
pub(crate) fn locate_removed(plan: &StatePlan, dest: &Path) -> Option<PathBuf> {
    locate_in("removed", &plan.state, dest)
}

/// Returns the path that keeps what was at `dest` before a hook began to name it. `state` is the
/// hook's state file.
pub(crate) fn locate_displaced(state: &Path, dest: &Path) -> Option<PathBuf> {
    locate_in("displaced", state, dest)
}

fn locate_in(directory: &str, state: &Path, dest: &Path) -> Option<PathBuf> {
    let directory = state.with_file_name(directory);
    let mut path = directory.join(dest.strip_prefix("/").ok()?);
    path.as_mut_os_string().push("~");

    // The file's own directory may already have been moved aside.
    let nearest = dest
        .ancestors()
        .find(|above| above.parent().is_some_and(Path::is_dir));
    (!nearest.is_some_and(is_in_memory) || is_in_memory(state)).then_some(path)
}

/// Returns whether the directory of a file is on a tmpfs.
pub(crate) fn is_in_memory(file: &Path) -> bool {
    statfs(&file.with_file_name(".")).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC)
}

/// Copies `source` to the backup path of `dest`, atomically and durably.
pub(crate) fn save(plan: &StatePlan, dest: &Path, source: &Path) -> io::Result<()> {
    save_as(locate(plan, dest), source)
}

/// Saves `source` as the last content of the removed file `dest`.
pub(crate) fn save_removed(plan: &StatePlan, dest: &Path, source: &Path) -> io::Result<()> {
    save_as(locate_removed(plan, dest), source)
}

/// Moves the backup of the pruned file `dest` beside its last content, where both expire.
pub(crate) fn retire(plan: &StatePlan, dest: &Path) {
    if let (Some(backup), Some(mut removed)) = (locate(plan, dest), locate_removed(plan, dest)) {
        removed.as_mut_os_string().push("~");
        // Ignore an error, because most files have no backup, and one that stays does no harm.
        let _ = fs::rename(backup, removed);
    }
}

/// Copies `source` to `path`, if there is a place for the copy.
pub(crate) fn save_as(path: Option<PathBuf>, source: &Path) -> io::Result<()> {
    let Some(path) = path else {
        return Ok(());
    };

    let write = || {
        output::fault_point()?;
        // Make the backup's directory private (0700), because the original file may be protected
        // only by its own directory's permissions.
        let directory = path.parent().unwrap_or(&path);
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(directory)?;

        let temporary = atomic_file::reserve(output::to_temporary(&path, NEW))?;
        output::copy(source, &temporary)?;
        atomic_file::commit(&temporary, &path)
    };

    write().map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("cannot back it up as {}: {error}", path.display()),
        )
    })
}

/// Cleans up the files that a crash or an earlier release has left beside the hook's files. Returns lines for the log.
pub(crate) fn clear_directories(plan: &StatePlan, record: &RenderRecord) -> Vec<String> {
    let mut lines = Vec::new();
    match restore_old_files(plan) {
        Ok(false) => {}
        Ok(true) => lines.push(String::from(
            "restored the old files, because the hook ended before it had accepted the new ones",
        )),
        // Return early, because the old files are still saved as temporary files, which
        // `remove_temporaries` below would delete.
        Err(error) => return vec![format!("warning: {error}")],
    }

    if let Err(error) = OwnedPaths::update(plan, |owned| owned.resume(plan, record)) {
        lines.push(format!("warning: {error}"));
    }

    let dests = OwnedPaths::peek(&plan.state).list_managed(plan);
    let is_reachable =
        |dest: &&PathBuf| !output::directory::is_unreachable(dest, |above| dests.contains(above));
    for dest in dests.iter().filter(is_reachable) {
        if let Err(error) = output::remove_temporaries(dest) {
            let dest = dest.display();
            lines.push(format!(
                "warning: cannot remove the temporary files of {dest}: {error}"
            ));
        }
    }

    let directories: BTreeSet<_> = dests
        .iter()
        .chain(record.files.keys())
        .filter(is_reachable)
        .filter_map(|dest| dest.parent())
        .collect();

    // Move or remove the backups beside the rendered files, where a service could load them by mistake.
    for (path, dest) in directories.into_iter().flat_map(migrate::list_backups_in) {
        let shown = path.display();
        lines.push(match (move_old(plan, &dest, &path), locate(plan, &dest)) {
            (Ok(()), Some(backup)) => format!("moved the backup {shown} to {}", backup.display()),
            (Ok(()), None) => format!("removed the backup {shown}"),
            (Err(error), _) => format!(
                "warning: cannot move {shown} ({error}); remove it, since a service may load it"
            ),
        });
    }
    lines
}

fn move_old(plan: &StatePlan, dest: &Path, old: &Path) -> io::Result<()> {
    let old = output::open(old)?.ok_or(io::ErrorKind::NotFound)?;
    save(plan, dest, &old)?;
    fs::remove_file(&*old)
}
