//! Turns a hook's wanted paths into staged changes, and saves what those changes will displace.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::wanted::{Content, Rendered, to_digests};

use crate::hook::install::site::modes::apply_default_modes;
use crate::hook::install::writable::is_read_only;
use crate::hook::output::{self, Difference, NewFile, Operation, Staging, WriteError, directory};
use crate::hook::plan::state::{FilePlan, StatePlan};
use crate::hook::record::claim::check_tree_path;
use crate::hook::record::drift::{is_left_alone, may_commit_edit};
use crate::hook::record::owned::{OwnedPaths, Removals};
use crate::hook::record::state_file::RenderRecord;
use crate::hook::record::unchecked::{locate_old, restore_old_files};
use crate::hook::record::{access, backup};

/// The staged changes that make the disk match a hook's wanted paths.
#[derive(Default)]
pub(crate) struct StagedPaths {
    /// The digest of each wanted or pruned path.
    pub(crate) digests: BTreeMap<PathBuf, String>,
    /// The paths of which more than the mode or the owner changes.
    pub(crate) changed: Vec<PathBuf>,
    pub(crate) pruned: BTreeSet<PathBuf>,
    /// The pruned paths at which an undo restores what the hook has displaced.
    pub(crate) restored: BTreeSet<PathBuf>,
    pub(crate) new: Vec<NewFile>,
    /// The externally edited files, which `drift: report` does not overwrite.
    pub(crate) edited: Vec<Rendered>,
}

/// Stages every path that differs from the disk, and the removal of the obsolete paths.
pub(crate) fn stage(
    plan: &StatePlan,
    record: &RenderRecord,
    mut paths: Vec<Rendered>,
    removals: &Removals,
) -> Result<StagedPaths, WriteError> {
    // Restore the old files first, in case an earlier attempt failed to put them back.
    restore_old_files(plan)?;
    access::choose(plan, record, &mut paths)?;

    let before = OwnedPaths::peek(&plan.state);
    let parents = before.list_new_parents(plan, &paths);
    let mut implicit = before.create_directories(plan)?;
    implicit.extend(parents.iter().map(|parent| parent.dest.clone()));
    paths.extend(parents);
    apply_default_modes(plan, record, &mut paths);

    let mut staged = StagedPaths::default();
    let mut restorations = Vec::new();
    let owned = OwnedPaths::update(plan, |owned| {
        owned.note_implicit(implicit);
        restorations = owned.list_restorations(plan, &paths, removals);
        staged.pruned = owned.begin(plan, record, &paths, removals);
        owned.begin_restoring(&restorations, removals);
    })?;
    paths.extend(
        staged
            .pruned
            .iter()
            .map(|dest| Rendered::new(dest.clone(), Content::Absent)),
    );

    let mut copies: BTreeMap<PathBuf, PathBuf> = BTreeMap::new();
    if !removals.is_deferred {
        for restoration in restorations {
            copies.insert(restoration.original.dest.clone(), restoration.copy);
            paths.push(restoration.original);
        }
    }
    staged.restored.extend(copies.keys().cloned());
    staged.pruned.extend(copies.keys().cloned());
    staged.digests = to_digests(&paths);

    // Put each directory before its content, and otherwise keep the order of the hook's file.
    paths.sort_by_cached_key(|path| {
        path.dest
            .ancestors()
            .filter(|above| staged.digests.contains_key(*above))
            .count()
    });

    // Do not delay `fsync` if a `check` command might execute one of the new files. Each file stays
    // open for writing until it is synced, and Linux refuses to execute such a file.
    let has_checks = plan.files.iter().any(|file| file.check.is_some());
    let is_sync_delayed = overlaps_disk_work(plan) && !has_checks;

    let mut staging = Staging::default();
    for path in paths {
        let difference = match staging.compare(&path)? {
            _ if may_commit_edit(plan, record, &path) => Difference::Content,
            Some(difference) => difference,
            None => continue,
        };
        if difference == Difference::Content && is_left_alone(plan, record, &path) {
            output::correct_attributes(&path.dest, path.mode, path.owner)?;
            staged.edited.push(path);
            continue;
        }

        let new = staging.add(&path)?;
        // Keys that come and go would otherwise fill the state directory with copies.
        new.is_disposable = before.replaces_expiring(new);
        check_replacement(plan, &owned, new, &staged.digests).map_err(|error| new.error(error))?;
        // Staging a removal writes nothing, so it would fail only once the change has begun.
        if plan.is_service() && path.content == Content::Absent && is_read_only(&path.dest) {
            return Err(new.error(io::Error::from(nix::Error::EROFS)));
        }
        if let Some(copy) = copies.get(&path.dest) {
            // A staged file inherits its ACL from the present file, so use the exact copy instead.
            new.copy_from(copy).map_err(|error| new.error(error))?;
        }
        if !is_sync_delayed {
            new.close()?;
        }
        if difference == Difference::Content {
            staged.changed.push(path.dest);
        }
    }

    staged.new = staging.new;
    Ok(staged)
}

/// Refuses a change that would displace data which is not the hook's.
fn check_replacement(
    plan: &StatePlan,
    owned: &OwnedPaths,
    new: &NewFile,
    digests: &BTreeMap<PathBuf, String>,
) -> io::Result<()> {
    check_tree_path(plan, &new.dest).map_err(io::Error::other)?;

    let is_foreign_kind = new.old_digest.is_some() && !owned.changes_kind(&new.dest);
    match new.operation {
        // A link in place of a directory usually leads to the service's data on another disk.
        Operation::PutDirectory if is_foreign_kind => Err(io::Error::other(
            "it is a file or a symbolic link, and not a directory; remove it, or set `dest` to the link's target",
        )),
        Operation::PutFile | Operation::PutLink | Operation::Remove if new.was_directory => {
            let emptied = owned.list_emptied(&new.dest, &|entry| digests.contains_key(entry));
            if let Err(obstacle) = emptied
                && obstacle != new.dest
            {
                let name = obstacle.trim_prefix(&new.dest);
                return Err(io::Error::other(format!(
                    "it is a directory that contains {}, which is another program's; move that away, or remove it with `absent: true` in an earlier change",
                    name.display()
                )));
            }

            if is_foreign_kind && !matches!(new.operation, Operation::Remove) {
                return Err(io::Error::other(
                    "it is a directory; remove it with `absent: true` in an earlier change, or choose another path",
                ));
            }
            directory::require_empty(&new.dest, |entry| digests.contains_key(entry))
        }
        Operation::PutFile
        | Operation::PutLink
        | Operation::PutDirectory
        | Operation::Adjust(..)
        | Operation::Remove => Ok(()),
    }
}

/// Saves the old files, and records the paths that the change at `index` creates. `is_installed`
/// says whether the new files are already in place for the hook's `check`.
pub(crate) fn prepare_commit(
    plan: &StatePlan,
    new: &[NewFile],
    index: u64,
    is_installed: bool,
) -> Result<(), WriteError> {
    save_old_files(plan, new, is_installed)?;
    OwnedPaths::keep_displaced(plan, new, index, is_installed)?;

    if new.iter().any(|file| file.old_digest.is_none()) {
        OwnedPaths::update(plan, |owned| owned.mark_created(new, index))?;
    }
    Ok(())
}

/// Saves the files that `new` removes, and the replaced files that are marked for a backup.
pub(crate) fn save_old_files(
    plan: &StatePlan,
    new: &[NewFile],
    is_installed: bool,
) -> Result<(), WriteError> {
    for file in new
        .iter()
        .filter(|file| !file.was_directory && !file.is_disposable)
    {
        let old: &Path = &locate_old(file, is_installed);
        // Another program may have removed the old file during the checks.
        if old.symlink_metadata().is_err() {
            continue;
        }

        let is_removed = match file.operation {
            Operation::PutFile => false,
            // A new target must not overwrite the copy of the file that the link once replaced.
            Operation::PutLink => !old.is_symlink(),
            Operation::PutDirectory | Operation::Adjust(..) | Operation::Remove => true,
        };

        let failed = |error| file.error(error);
        if is_removed {
            backup::save_removed(plan, &file.dest, old).map_err(failed)?;
        } else if file.is_backed_up {
            backup::save(plan, &file.dest, old).map_err(failed)?;
        }
    }
    Ok(())
}

/// Returns whether the hook runs its `fsync` calls concurrently with other work, so that its
/// command starts sooner.
pub(crate) fn overlaps_disk_work(plan: &StatePlan) -> bool {
    // Limit the number of files, because concurrent syncing keeps up to three extra descriptors
    // open per file.
    const FILES_MAX: usize = 8;
    let is_small = plan.files.len() <= FILES_MAX && !plan.files.iter().any(FilePlan::is_tree);

    // A turn, `verify` or a check of files in place takes far longer than each `fsync`.
    let checks_in_place =
        plan.hook_check().is_some() || plan.list_checked_in_place().next().is_some();
    plan.at_once.is_none() && plan.verify.is_none() && !checks_in_place && is_small
}
