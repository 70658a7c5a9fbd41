//! Installs new files provisionally for the hook's `check`, and restores the old files if the check
//! fails.
//!
//! Each old file is kept as a hard link next to the new file, so restoring it needs no disk space
//! and changes no attribute.
//!
//! The journal `NAME.unchecked` lists the files. It is written before the first file is replaced,
//! and removed before the command runs. If the hook finds a leftover journal, for example after a
//! crash, it restores the old files.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::agent::hook::reconcile::output::{self, KEPT, NewFile, Signature, WriteError};
use crate::agent::hook::reconcile::plan::StatePlan;
use crate::host::atomic_file::{self, remove_if_exists, sync_directory_of};

/// The format version of `NAME.unchecked`, the journal that lists the files to restore after a
/// crash.
const FORMAT: u32 = 1;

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
    format: u32,
    files: BTreeMap<PathBuf, OldFile>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum OldFile {
    Kept,
    Absent,
}

impl UncheckedFiles {
    /// Installs the new files so that the hook's `check` can run on them, and keeps the old files
    /// for restoring. Installs either all files or none.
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
            let old = keep_old_file(&file.old).map_err(|error| file.error(error))?;
            files.insert(file.dest.clone(), old);
        }

        let journal = Journal {
            format: FORMAT,
            files,
        };
        journal
            .save(&path)
            .map_err(|error| WriteError::new(&path, error))?;

        for file in new {
            file.install().map_err(|error| file.error(error))?;
        }
        Ok(unchecked)
    }

    pub(crate) fn mark_passed(&mut self) {
        self.passed = output::signature(&self.dests);
    }

    /// Returns whether the files are unmodified since they passed the hook's `check` command.
    pub(crate) fn is_intact(&self) -> bool {
        self.passed == output::signature(&self.dests)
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

        for dest in &self.dests {
            if let Ok(Some(target)) = output::open(dest) {
                let _ = fs::remove_file(to_kept_path(&target));
            }
        }
    }
}

impl Journal {
    fn parse(bytes: &[u8]) -> io::Result<Self> {
        match serde_json::from_slice::<Self>(bytes) {
            Ok(journal) if journal.format == FORMAT => Ok(journal),
            Ok(_) | Err(_) => Err(io::Error::other(
                "it is damaged or of a later release; check the hook's files, and remove it",
            )),
        }
    }

    fn save(&self, path: &Path) -> io::Result<()> {
        atomic_file::write(path, &serde_json::to_vec(self)?, atomic_file::PRIVATE).map(drop)
    }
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
    let journal = match fs::read(&path).and_then(|bytes| Journal::parse(&bytes)) {
        Ok(journal) => journal,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(WriteError::reading(&path, error)),
    };

    // Continue after an error, so that the other files are still restored.
    let mut result = Ok(());
    for (dest, old) in &journal.files {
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

fn keep_old_file(target: &Path) -> io::Result<OldFile> {
    if !output::duplicate(target, &to_kept_path(target))? {
        return Ok(OldFile::Absent);
    }

    sync_directory_of(target)?;
    Ok(OldFile::Kept)
}

fn restore_old_file(dest: &Path, old: OldFile) -> io::Result<()> {
    // Restore nothing if the directory is gone, as in /run after a reboot.
    let Some(target) = output::open(dest)? else {
        return Ok(());
    };

    let kept = to_kept_path(&target);
    match old {
        OldFile::Absent => remove_if_exists(&target)?,
        OldFile::Kept => match output::install(&kept, &target) {
            // Ignore a missing copy of the old file, because an earlier attempt has already moved
            // it back.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            installed => installed?,
        },
    }

    // Remove `kept`, the hard link that preserved the old file. `install` normally renames it to
    // `dest`, but leaves it behind in two cases:
    //
    // - `dest` was never replaced. Both paths then link to the same file, so the rename does
    //   nothing.
    // - `dest` is a mount point, so the content was copied instead.
    remove_if_exists(&kept)?;
    sync_directory_of(&target)
}

fn remove_journal(plan: &StatePlan) -> Result<(), WriteError> {
    let path = to_journal_path(plan);
    remove_if_exists(&path)
        .and_then(|()| sync_directory_of(&path))
        .map_err(|error| WriteError::new(&path, error))
}

fn to_journal_path(plan: &StatePlan) -> PathBuf {
    plan.state.with_extension("unchecked")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_is_refused() {
        let fixture = include_str!("../../../../../tests/data/hook-state/app.unchecked");

        let journal = Journal::parse(fixture.as_bytes()).expect("format 1");
        assert_eq!(journal.files[Path::new("/etc/app.crt")], OldFile::Kept);
        assert_eq!(journal.files[Path::new("/etc/app.key")], OldFile::Absent);
        assert_eq!(
            serde_json::to_string(&journal).expect("JSON"),
            fixture.trim_end()
        );

        assert!(Journal::parse(fixture.replace(":1,", ":2,").as_bytes()).is_err());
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
