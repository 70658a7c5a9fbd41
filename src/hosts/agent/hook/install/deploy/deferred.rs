//! Syncs the directories of replaced files while the hook's command is already running, to reduce
//! latency. Hooks with `verify` or turns do not use this module, and neither does a
//! change of several paths.
//!
//! Deferring the sync is safe, because the state file marks the command as pending before any file
//! is renamed. If a power failure undoes a rename, the next start writes the file again and runs
//! the command.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;

use nix::libc::{O_NOFOLLOW, O_PATH};
use tokio::task::{JoinError, JoinHandle, spawn_blocking};

use crate::hook::output::{NewFile, WriteError, sync_each};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::backup;

/// The disk work that remains after the new files are renamed into place. Dropping this value does
/// not cancel the disk syncs.
pub(crate) struct DeferredWork {
    syncing: JoinHandle<Result<(), WriteError>>,
}

/// Opens the files that a change is about to replace, so that replacing them is fast.
///
/// Freeing a replaced file's disk blocks is slow, and would delay the hook's command. For an open
/// file, the kernel postpones that work until the file is closed.
pub(crate) fn open_replaced(plan: &StatePlan, new: &[NewFile]) -> Vec<File> {
    let old = new.iter().map(|file| file.old.to_path_buf());
    let backups = new
        .iter()
        .filter_map(|file| backup::locate(plan, &file.dest));
    let paths = old.chain(backups).chain([plan.state.clone()]);

    let mut options = OpenOptions::new();
    options.read(true).custom_flags(O_PATH | O_NOFOLLOW);
    paths.filter_map(|path| options.open(path).ok()).collect()
}

impl DeferredWork {
    /// Renames the new files over the old ones, and starts to sync their directories in the
    /// background. This function does blocking I/O.
    ///
    /// `replaced` holds the old files open (see [`open_replaced`]). They are closed after the sync,
    /// so that their blocks are freed while the command runs.
    pub(crate) fn replace(new: &[NewFile], replaced: Vec<File>) -> Result<Self, WriteError> {
        let mut directories = Vec::new();
        for file in new {
            let directory =
                File::open(file.old.with_file_name(".")).map_err(|error| file.error(error))?;
            directories.push((file.dest.clone(), directory));
        }

        for file in new {
            file.install().map_err(|error| file.error(error))?;
        }

        let syncing = spawn_blocking(move || {
            let synced = sync_each(directories);
            drop(replaced);
            synced
        });
        Ok(Self { syncing })
    }

    /// Waits until the new files are durable, and the blocks of the replaced ones are free.
    pub(crate) async fn finish(self) -> Result<Result<(), WriteError>, JoinError> {
        self.syncing.await
    }
}
