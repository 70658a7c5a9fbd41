//! Prevents two hooks from writing the same file. The lock files are in the shared state directory,
//! so this also works across processes.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::record::{RecordFile, RenderRecord};
use crate::agent::hook::event::state::StateError;
use crate::agent::hook::lock_file;
use crate::agent::hook::reconcile::digest::digest;
use crate::agent::hook::reconcile::plan::StatePlan;

/// A failure to lock an output file for one hook.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("{0} is also written by the hook {1}; give each hook a `dest` of its own")]
    Taken(PathBuf, String),
    #[error("cannot lock {0}: {1}")]
    Lock(PathBuf, io::Error),
}

/// Takes an exclusive lock for each output file. If one lock fails, none is kept. Closing the
/// returned files releases the locks.
pub(crate) fn claim(plan: &StatePlan) -> Result<Vec<File>, ClaimError> {
    let claims = plan.resolved_dests().into_iter().map(|dest| {
        let path = to_path(plan, &dest);
        match lock(&path, &plan.name) {
            Ok(file) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(ClaimError::Taken(
                dest,
                fs::read_to_string(path).unwrap_or_default(),
            )),
            Err(TryLockError::Error(error)) => Err(ClaimError::Lock(path, error)),
        }
    });
    claims.collect()
}

/// Carries `is_command_pending` over from a renamed hook's old state file. Applies only to hooks
/// that are defined in keys. Without the flag, the renamed hook could find its files up to date,
/// skip the command, and leave the service down.
///
/// The old name is read from the lock files, so call this before [`claim`] overwrites them. For the
/// same reason, this saves `record` at once.
pub(crate) fn inherit_pending_command(
    plan: &StatePlan,
    file: &RecordFile,
    record: &mut RenderRecord,
) -> Result<(), StateError> {
    if plan.hook.source.is_none() || !has_unfinished_predecessor(plan) {
        return Ok(());
    }

    record.is_command_pending = true;
    file.save(record).map_err(StateError::Write)
}

/// Returns whether another hook has left one of this hook's output files half applied. That hook
/// wrote the file last, but stopped before running its own command successfully.
fn has_unfinished_predecessor(plan: &StatePlan) -> bool {
    plan.resolved_dests().into_iter().any(|dest| {
        let path = to_path(plan, &dest);
        let writer = fs::read_to_string(&path).unwrap_or_default();
        if writer.is_empty() || writer == plan.name {
            return false;
        }

        let state = plan.state.with_file_name(format!("{writer}.rendered"));
        RenderRecord::peek(&state).is_command_pending && lock_file::lock(&path).is_ok()
    })
}

fn to_path(plan: &StatePlan, dest: &Path) -> PathBuf {
    let name = digest([dest.as_os_str().as_encoded_bytes()]);
    plan.state.with_file_name(format!(".{name}.claim"))
}

fn lock(path: &Path, hook: &str) -> Result<File, TryLockError> {
    let mut file = lock_file::lock(path)?;
    // Record the hook's name for other hooks to read. Ignore an error, because the lock holds without the name.
    let _ = file
        .set_len(0)
        .and_then(|()| file.write_all(hook.as_bytes()));
    Ok(file)
}
