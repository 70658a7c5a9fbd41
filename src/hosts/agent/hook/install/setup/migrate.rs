//! Converts the held starts of release 0.6.0, which has listed them by service instead of by package.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::inventory::find_unit_package;

/// Returns the directory `owed`. A new one gets the starts in the files `SERVICE.held`.
pub(super) fn create_owed_directory(shared: &Path) -> io::Result<PathBuf> {
    let directory = shared.join("owed");
    if directory.exists() {
        return Ok(directory);
    }

    // Fill it under another name, because its existence marks the conversion as done.
    let temporary = tempfile::tempdir_in(shared)?;
    convert_held_files(shared, temporary.path())?;
    match fs::rename(&temporary, &directory) {
        Err(error) if !directory.exists() => Err(error),
        // Another hook may have been faster.
        Ok(()) | Err(_) => Ok(directory),
    }
}

fn convert_held_files(shared: &Path, directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(shared)? {
        let held = entry?.path();
        if held.extension().is_none_or(|extension| extension != "held") {
            continue;
        }

        for unit in fs::read_to_string(held)?.lines() {
            if let Some(package) = find_unit_package(unit) {
                let path = directory.join(package);
                let mut file = File::options().create(true).append(true).open(path)?;
                writeln!(file, "{unit}")?;
                file.sync_all()?;
            }
        }
    }
    Ok(())
}
