//! The exchange of the original files for the converted ones.
//!
//! 1. The converted files are written to `upgrade.partial/new/`. After a crash this starts again.
//! 2. The original log moves to `upgrade.partial/`. This is the commit point: the old release cannot start any more.
//! 3. The original snapshots follow, and the converted files move into place. After a crash this continues.
//! 4. `upgrade.partial/`, now a data directory of the old release, becomes `before-upgrade/`.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use oxetcd_replication::wal::RealDisk;
use oxetcd_replication::wal::data_dir::{MIGRATION_FOLDER, ORIGINAL_FOLDER};
use oxetcd_system::host::{Failure, private_directory};

/// The converted files. The log is last, so that no release finds a log beside the wrong snapshots.
const CONVERTED: [&str; 6] = ["snap", "key", "key.copy", "member.copy", "members", "wal"];

/// Returns whether a migration has passed its commit point and is not finished.
pub(super) fn is_committed(directory: &Path) -> bool {
    exists(&directory.join(MIGRATION_FOLDER).join("wal"))
}

/// Lets `write` create the converted files durably, and commits the migration.
pub(super) fn commit(
    directory: &Path,
    write: impl FnOnce(&RealDisk) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let work = directory.join(MIGRATION_FOLDER);
    let new = work.join("new");
    let stage = || -> Result<(), Box<dyn std::error::Error>> {
        remove_folder(&work)?;
        private_directory::create(&new)?;
        write(&RealDisk::new(&new))?;
        // Both releases have the same member file.
        move_entry("member", &new, &work)?;
        Ok(File::open(directory)?.sync_all()?)
    };
    if let Err(error) = stage() {
        // This frees the space; the next start tries it again.
        let _ = remove_folder(&work);
        return Err(Failure::Other(format!(
            "cannot migrate {}: {error}. The data is unchanged; the migration needs free space for a copy of it",
            directory.display()
        )));
    }
    move_entry("wal", directory, &work).map_err(|error| interrupted(directory, &error))
}

/// Completes a committed migration. Returns the folder with the original data.
pub(super) fn finish(directory: &Path) -> Result<PathBuf, Failure> {
    let (work, original) = (
        directory.join(MIGRATION_FOLDER),
        directory.join(ORIGINAL_FOLDER),
    );
    let new = work.join("new");
    let exchange = || {
        if !exists(&work.join("snap")) {
            move_entry("snap", directory, &work)?;
        }
        for name in CONVERTED.into_iter().filter(|name| exists(&new.join(name))) {
            move_entry(name, &new, directory)?;
        }
        remove_folder(&new)?;
        // It exists if the operator went back to the old release after an earlier migration.
        remove_folder(&original)?;
        fs::rename(&work, &original)?;
        File::open(directory)?.sync_all()
    };
    exchange().map_err(|error| interrupted(directory, &error))?;
    Ok(original)
}

fn interrupted(directory: &Path, error: &io::Error) -> Failure {
    let directory = directory.display();
    Failure::Other(format!(
        "cannot migrate {directory}: {error}. Nothing is lost; the next start continues"
    ))
}

fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Moves a file or folder between two folders, durably.
fn move_entry(name: &str, from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from.join(name), to.join(name))?;
    File::open(to)?.sync_all()?;
    File::open(from)?.sync_all()
}

fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
