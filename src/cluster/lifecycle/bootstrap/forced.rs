//! Lets `-force` and `-force-new-cluster` act once for a data directory, so that a forgotten option costs no data.
//!
//! [`Note::Forced`] records which of them has acted. A start without that option removes the note.

use std::path::Path;

use tracing::info;

use oxetcd_replication::wal::{DataDir, Founding, Identity, Note, RealDisk};
use oxetcd_system::config::MemberConfig;
use oxetcd_system::host::Failure;

use super::force_new_cluster::PENDING;

/// The content of the note after `-force`.
const FORCE: &[u8] = b"force";

/// The content of the note after `-force-new-cluster`.
const NEW_CLUSTER: &[u8] = b"";

/// Returns whether a given `-force` acts on the data directory at `path`. Changes nothing.
///
/// # Errors
///
/// [`Failure::Options`]: it would discard a restore that has never run.
pub fn check_force(path: &Path) -> Result<bool, Failure> {
    if has_force_acted(path) {
        log_ignored("-force");
        return Ok(false);
    }

    // A restore begins with an empty directory, so a forgotten option looks like a new one.
    if Identity::peek(&RealDisk::new(path)).is_some_and(|identity| is_fresh_restore(&identity)) {
        return Err(Failure::Options(format!(
            "-force would discard the backup that was just restored to {}: remove that option, or empty the directory",
            path.display()
        )));
    }
    Ok(true)
}

/// Lets the next `-force` act again. Call it in a start without that option.
///
/// # Errors
///
/// [`Failure`]: the directory is in use, or cannot be written.
pub fn rearm_force(path: &Path) -> Result<(), Failure> {
    if has_force_acted(path) {
        rearm_options(path)?;
    }
    Ok(())
}

/// Lets both options act again on the directory of a stopped daemon. An unfinished recovery is still completed.
///
/// # Errors
///
/// [`Failure`]: the directory is in use, or cannot be written.
pub fn rearm_options(path: &Path) -> Result<(), Failure> {
    let disk = RealDisk::new(path);
    if let Ok(Some(FORCE | NEW_CLUSTER)) = Note::Forced.load(&disk).as_ref().map(Option::as_deref) {
        let _lock = DataDir::lock(path)?;
        Note::Forced.remove(&disk)?;
    }
    Ok(())
}

/// Records that `-force` has acted.
pub(super) fn record_force(disk: &RealDisk) -> Result<(), Failure> {
    Ok(Note::Forced.save(disk, FORCE)?)
}

/// Records that `-force-new-cluster` has acted.
pub(super) fn record_new_cluster(disk: &RealDisk) -> Result<(), Failure> {
    Ok(Note::Forced.save(disk, NEW_CLUSTER)?)
}

/// Returns whether `-force-new-cluster` acts in this start. What it began is completed in any case.
pub(super) fn check_new_cluster(
    config: &MemberConfig,
    directory: &DataDir,
) -> Result<bool, Failure> {
    let disk = directory.disk();
    let note = Note::Forced.load(&disk)?;
    if note.as_deref() == Some(PENDING) {
        let identity = directory.identity();
        let may_continue = identity.is_none_or(|identity| identity.founding == Founding::Forced);
        if may_continue {
            // A start with `-force` replaces the note, at the latest when it has succeeded.
            return Ok(!config.force);
        }
        // The member has joined a cluster since.
        Note::Forced.remove(&disk)?;
    }

    let has_acted = note.as_deref() == Some(NEW_CLUSTER);
    match (config.force_new_cluster, has_acted) {
        (true, true) => log_ignored("-force-new-cluster"),
        (false, true) => Note::Forced.remove(&disk)?,
        (_, false) => {}
    }
    Ok(config.force_new_cluster && !has_acted)
}

/// Returns whether a restore has made this member, and it has not run since.
pub(super) fn is_fresh_restore(identity: &Identity) -> bool {
    identity.founding == Founding::Forced && identity.boots == 0
}

/// Returns false if the note cannot be read, because opening the directory explains that better.
fn has_force_acted(path: &Path) -> bool {
    let note = Note::Forced.load(&RealDisk::new(path));
    note.is_ok_and(|note| note.as_deref() == Some(FORCE))
}

fn log_ignored(option: &str) {
    info!(
        "{option} has acted on this data directory before and is ignored (to use it again, start once without it)"
    );
}
