//! Installs a set of paths provisionally, and restores the old set if an operation or the hook's
//! `check` fails.
//!
//! Each old file is kept as a hard link next to the new file, and each old directory is renamed.
//! Restoring them therefore needs no disk space and changes no attribute.
//!
//! The journal `NAME.unchecked` lists the files. It is written before the first file is replaced,
//! and removed before the command runs. If the hook finds a leftover journal, for example after a
//! crash, it restores the old files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use oxetcd_system::host::atomic_file::{MODE_BITS, Owner, remove_if_exists, sync_directory_of};

use crate::hook::output::{
    self, KEPT, NEW, NewFile, Signature, WriteError, directory, fault_point,
};
use crate::hook::plan::state::StatePlan;
use crate::saved_file;

/// The format version of `NAME.unchecked`, the journal that lists the files to restore after a
/// crash. Format 1 has no directories.
const FORMAT: u32 = 2;

/// A guard for new files that are installed provisionally, so that the hook's `check` can test them
/// in place. Dropping the guard without a commit restores the old files.
pub(crate) struct UncheckedFiles {
    plan: Arc<StatePlan>,
    dests: Vec<PathBuf>,
    /// The metadata of the new files when they passed the hook's `check` command. Used to detect
    /// later modifications.
    passed: Signature,
}

#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    files: BTreeMap<PathBuf, OldFile>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum OldFile {
    Kept,
    Absent,
    /// A directory that stays in place, with its earlier attributes.
    Directory {
        mode: u32,
        user: u32,
        group: u32,
    },
}

impl UncheckedFiles {
    /// Installs the new files so that the hook's `check` can run on them, and keeps the old files
    /// for restoring. Installs either all files or none. A directory must precede its content in `new`.
    pub(crate) fn install(plan: Arc<StatePlan>, new: &[NewFile]) -> Result<Self, WriteError> {
        let path = to_journal_path(&plan);
        let dests = new.iter().map(|file| file.dest.clone()).collect();
        let unchecked = Self {
            plan,
            dests,
            passed: Signature::new(),
        };

        let mut files = BTreeMap::new();
        for file in new {
            let old = keep_old_path(file).map_err(|error| file.error(error))?;
            files.insert(file.dest.clone(), old);
        }

        sync_directories(new)?;

        let journal = Journal {
            format: FORMAT,
            files,
        };
        fault_point()
            .and_then(|()| saved_file::write(&path, &journal))
            .map_err(|error| WriteError::new(&path, error))?;

        for file in new.iter().rev().filter(|file| file.needs_clearing()) {
            clear(file).map_err(|error| file.error(error))?;
        }
        for file in new {
            file.install().map_err(|error| file.error(error))?;
        }
        sync_directories(new)?;
        Ok(unchecked)
    }

    pub(crate) fn mark_passed(&mut self) {
        self.passed = self.signature();
    }

    /// Returns whether the files are unmodified since they passed the hook's `check` command.
    pub(crate) fn is_intact(&self) -> bool {
        self.passed == self.signature()
    }

    fn signature(&self) -> Signature {
        // Skip directories, because the running service may create files in them.
        let mut files = self.dests.clone();
        files.retain(|dest| !directory::exists(dest));
        output::signature(&files)
    }

    /// Makes the new files permanent. Removes the journal file, from which the hook would restore
    /// the old files after a crash.
    pub(crate) fn commit(self) -> Result<(), WriteError> {
        remove_journal(&self.plan)
    }

    /// Restores the old files, and syncs them to disk.
    pub(crate) fn revert(self) -> Result<(), WriteError> {
        restore_old_files(&self.plan).map(drop)
    }
}

impl Drop for UncheckedFiles {
    fn drop(&mut self) {
        // Restore the old files. After `commit`, this does nothing, because the journal is gone.
        if restore_old_files(&self.plan).is_err() {
            // Keep the saved old files, so that the hook's next attempt can retry the restore and
            // report the error.
            return;
        }

        let dests: BTreeSet<&Path> = self.dests.iter().map(PathBuf::as_path).collect();
        for dest in &self.dests {
            if !directory::is_unreachable(dest, |above| dests.contains(above))
                && let Ok(Some(target)) = output::open(dest)
            {
                let _ = directory::remove_temporary(&to_kept_path(&target));
            }
        }
    }
}

/// Installs all staged paths for good, or none.
pub(crate) fn install_all(plan: Arc<StatePlan>, new: &[NewFile]) -> Result<(), WriteError> {
    if !output::is_atomic(new) {
        return UncheckedFiles::install(plan, new)?.commit();
    }

    for file in new {
        file.install().map_err(|error| file.error(error))?;
    }
    sync_directories(new)
}

/// Returns whether a provisional install of new files has begun, and has been neither committed nor
/// reverted. The hook installs files provisionally to run its `check` command on them.
pub(crate) fn has_unchecked_files(plan: &StatePlan) -> bool {
    to_journal_path(plan).exists()
}

/// Restores the old files after new ones were installed provisionally for the hook's `check`. Safe
/// to repeat after a crash.
///
/// Returns false if no restore was pending.
pub(crate) fn restore_old_files(plan: &StatePlan) -> Result<bool, WriteError> {
    let path = to_journal_path(plan);
    let read = saved_file::read::<Journal>(&path, "check the hook's files, and remove it");
    let Some(journal) = read.map_err(|error| WriteError::reading(&path, error))? else {
        return Ok(false);
    };

    // Remove the new paths from the bottom up, and then restore the old paths from the top down.
    let created = journal
        .files
        .iter()
        .rev()
        .filter(|(_, old)| **old == OldFile::Absent);
    let replaced = journal
        .files
        .iter()
        .filter(|(_, old)| **old != OldFile::Absent);

    // Continue after an error, so that the other files are still restored.
    let mut result = Ok(());
    for (dest, old) in created.chain(replaced) {
        if directory::is_unreachable(dest, |above| journal.files.contains_key(above)) {
            continue;
        }
        let restored = restore_old_file(dest, *old);
        result = result.and(restored.map_err(|error| WriteError::restoring(dest, error)));
    }
    result?;

    remove_journal(plan)?;
    Ok(true)
}

/// Returns the temporary path where the old file is kept while the new file at `target` is checked.
pub(crate) fn to_kept_path(target: &Path) -> PathBuf {
    output::to_temporary(target, KEPT)
}

/// Returns where the old version of `file` is, before or after a provisional install.
pub(crate) fn locate_old(file: &NewFile, is_installed: bool) -> PathBuf {
    if is_installed {
        to_kept_path(&file.old)
    } else {
        file.old.to_path_buf()
    }
}

fn keep_old_path(file: &NewFile) -> io::Result<OldFile> {
    directory::remove_temporary(&to_kept_path(&file.old))?;
    if !file.was_directory {
        return keep_old_file(&file.old);
    }
    if file.needs_clearing() {
        return Ok(OldFile::Kept);
    }

    let found = file.old.symlink_metadata()?;
    Ok(OldFile::Directory {
        mode: found.mode() & MODE_BITS,
        user: found.uid(),
        group: found.gid(),
    })
}

fn keep_old_file(target: &Path) -> io::Result<OldFile> {
    if output::duplicate(target, &to_kept_path(target))? {
        Ok(OldFile::Kept)
    } else {
        Ok(OldFile::Absent)
    }
}

/// Frees the destination of `file`. A directory is moved aside with the files that are kept in it.
fn clear(file: &NewFile) -> io::Result<()> {
    fault_point()?;
    if !file.was_directory {
        return remove_if_exists(&file.old);
    }

    directory::require_empty(&file.old, |_| false)?;
    fs::rename(&*file.old, to_kept_path(&file.old))
}

fn sync_directories(new: &[NewFile]) -> Result<(), WriteError> {
    let mut synced = BTreeSet::new();
    for file in new {
        if synced.insert(file.dest.parent()) {
            sync_directory_of(&file.old).map_err(|error| file.error(error))?;
        }
    }
    Ok(())
}

fn restore_old_file(dest: &Path, old: OldFile) -> io::Result<()> {
    // Restore nothing if the directory is gone, as in /run after a reboot.
    let Some(target) = output::open(dest)? else {
        return Ok(());
    };

    let kept = to_kept_path(&target);
    directory::remove_temporary(&output::to_temporary(&target, NEW))?;
    match old {
        OldFile::Absent => directory::remove_unless_filled(&target)?,
        // The old path was never moved aside, or an earlier attempt has already moved it back.
        OldFile::Kept
            if kept
                .symlink_metadata()
                .is_err_and(|error| error.kind() == ErrorKind::NotFound) => {}
        OldFile::Kept => {
            if directory::exists(&kept) || directory::exists(&target) {
                directory::remove_unless_filled(&target)?;
            }
            // An immutable or read-only file cannot be restored, but it was never replaced either.
            if let Err(error) = output::install(&kept, &target)
                && !is_copy_of(&kept, &target).unwrap_or(false)
            {
                return Err(error);
            }
        }
        OldFile::Directory { mode, user, group } if directory::exists(&target) => {
            let owner = Owner {
                user: Some(user),
                group: Some(group),
            };
            directory::adjust(&target, Some(mode), owner)?;
        }
        OldFile::Directory { .. } => {}
    }

    // Remove `kept`, the hard link that preserved the old file. `install` normally renames it to
    // `dest`, but leaves it behind in two cases:
    //
    // - `dest` was never replaced. Both paths then link to the same file, so the rename does
    //   nothing.
    // - `dest` is a mount point, so the content was copied instead.
    directory::remove_unless_filled(&kept)?;
    sync_directory_of(&target)
}

/// Returns whether two files have the same content, mode and owner.
fn is_copy_of(copy: &Path, original: &Path) -> io::Result<bool> {
    let read_access = |path: &Path| {
        path.symlink_metadata()
            .map(|found| (found.mode(), found.uid(), found.gid()))
    };
    Ok(read_access(copy)? == read_access(original)?
        && output::read_file(copy)? == output::read_file(original)?)
}

fn remove_journal(plan: &StatePlan) -> Result<(), WriteError> {
    let path = to_journal_path(plan);
    fault_point()
        .and_then(|()| remove_if_exists(&path))
        .and_then(|()| sync_directory_of(&path))
        .map_err(|error| WriteError::new(&path, error))
}

fn to_journal_path(plan: &StatePlan) -> PathBuf {
    plan.state.with_extension("unchecked")
}

#[cfg(test)]
mod tests {
    use oxetcd_system::host::atomic_file;

    use super::*;

    #[test]
    fn format_2_has_directories() {
        let fixture = include_str!("../../../../../tests/data/hook-state/format-2.unchecked");
        let read = serde_json::from_slice::<Journal>(fixture.as_bytes()).expect("format 2");
        assert_eq!(
            read.files[Path::new("/srv/www")],
            OldFile::Directory {
                mode: 0o750,
                user: 33,
                group: 33
            }
        );
        assert_eq!(
            serde_json::to_string(&read).expect("JSON"),
            fixture.trim_end()
        );
    }

    #[test]
    fn format_1_is_read_and_a_later_one_is_refused() {
        let fixture = include_str!("../../../../../tests/data/hook-state/app.unchecked");

        let journal = serde_json::from_slice::<Journal>(fixture.as_bytes()).expect("format 1");
        assert_eq!(journal.files[Path::new("/etc/app.crt")], OldFile::Kept);
        assert_eq!(journal.files[Path::new("/etc/app.key")], OldFile::Absent);
        assert_eq!(
            serde_json::to_string(&journal).expect("JSON"),
            fixture.trim_end()
        );

        assert!(
            serde_json::from_slice::<Journal>(fixture.replace(":1,", ":3,").as_bytes()).is_err()
        );
    }

    #[test]
    fn restoring_works_before_and_after_the_replacement_and_can_be_repeated() {
        for is_replaced in [false, true] {
            let directory = tempfile::tempdir().expect("a directory");
            let dest = directory.path().join("app.conf");
            fs::write(&dest, "old").expect("written");

            let old = keep_old_file(&dest).expect("kept");
            if is_replaced {
                atomic_file::write(&dest, b"new", 0o644).expect("replaced");
            }

            for _ in 0..2 {
                restore_old_file(&dest, old).expect("restored");
                assert_eq!(fs::read_to_string(&dest).expect("text"), "old");
                assert_eq!(fs::read_dir(directory.path()).expect("listed").count(), 1);
            }
        }
    }
}
