//! Remembers the daemons that an installation has held back, until a turn passes with their package.
//!
//! `systemctl.sh` lists a package's units in the file `owed/PACKAGE`. That file belongs to no service,
//! so it survives an undo, a rename, and the package's move to another service.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use oxetcd_system::host::atomic_file::{remove_if_exists, sync_directory_of};

use super::directory::locate_directory;
use super::inventory::list_with_dependencies;
use super::migrate::create_owed_directory;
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
        let directory = create_owed_directory(shared)?;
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
