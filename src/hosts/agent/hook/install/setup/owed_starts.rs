//! Remembers the daemons that an installation has held back, until a turn passes with their package.
//!
//! `systemctl.sh` lists a package's units in the file `owed/PACKAGE`. That file belongs to no service,
//! so it survives an undo, a rename, and the package's move to another service.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use oxetcd_system::host::atomic_file::{remove_if_exists, sync_directory_of};

use super::directory::locate_directory;
use super::inventory::{find_unit_package, list_with_dependencies};
use crate::hook::output::WriteError;
use crate::hook::plan::state::StatePlan;

/// The starts that are owed to a service's packages and to their dependencies.
#[derive(Default)]
pub(crate) struct OwedStarts {
    files: Vec<PathBuf>,
    pub(crate) units: BTreeSet<String>,
}

impl OwedStarts {
    /// Reads the starts for the service of `plan`. It may wait for `dpkg-query`.
    pub(crate) fn read(plan: &StatePlan) -> Result<Self, WriteError> {
        let shared = locate_directory(&plan.state);
        let listed = plan.hook.packages();
        if listed.is_empty() || !shared.exists() {
            return Ok(Self::default());
        }
        Self::read_in(&shared, listed).map_err(|error| WriteError::reading(&shared, error))
    }

    fn read_in(shared: &Path, listed: &[String]) -> io::Result<Self> {
        let directory = create_directory(shared)?;
        let mut owed = Self::default();
        if fs::read_dir(&directory)?.next().is_none() {
            return Ok(owed);
        }

        for package in list_with_dependencies(listed) {
            let file = directory.join(package);
            if file.exists() {
                owed.units
                    .extend(fs::read_to_string(&file)?.lines().map(String::from));
                owed.files.push(file);
            }
        }
        Ok(owed)
    }

    /// Forgets the starts, so that no later turn starts a daemon that the operator has stopped.
    pub(crate) fn settle(self) -> Result<(), WriteError> {
        for file in &self.files {
            let removed = remove_if_exists(file);
            let synced = removed.and_then(|()| sync_directory_of(file));
            synced.map_err(|error| WriteError::new(file, error))?;
        }
        Ok(())
    }
}

/// Returns the directory `owed`. A new one gets the starts that release 0.6.0 has kept only by service.
pub(super) fn create_directory(shared: &Path) -> io::Result<PathBuf> {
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
