//! Keeps the file or link that a hook displaces when it begins to name a path, so that an undo
//! can restore it. A backup cannot serve for that, because the next rendering overwrites it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::atomic_file::{MODE_BITS, Owner};

use super::neighbors::Neighbors;
use super::{Displaced, Fingerprint, OwnedPath, OwnedPaths, OwnedState, Removals, resolve_all};
use crate::hook::output::directory::resolve;
use crate::hook::output::{self, NewFile, WriteError};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::backup;
use crate::hook::record::state_file::RenderRecord;
use crate::hook::record::unchecked::locate_old;
use crate::hook::record::undo::Undo;

/// A displaced file or link that an undo puts back.
pub(crate) struct Restoration {
    pub(crate) original: Rendered,
    pub(crate) copy: PathBuf,
    /// The digest of what is in its place now.
    replacement: String,
}

/// Returns whether `undo` takes the paths that `wanted` lacks back to their state before the undone
/// change. `state` is the hook's state file.
///
/// An automatic undo always does. A manual undo does if it has something to restore, but it removes
/// nothing without `prune`. It then restores nothing beside a path that the undone change has
/// created, because the original may conflict with that path.
pub(crate) fn is_restoring_undo(
    undo: Undo,
    state: &Path,
    prunes: bool,
    wanted: &[Rendered],
) -> bool {
    if undo.is_automatic {
        return true;
    }

    let mut owned = OwnedPaths::peek(state);
    for path in wanted {
        owned.paths.remove(&path.dest);
    }
    let mut displaced = owned.paths.values().flat_map(|path| &path.displaced);
    let has_displaced = displaced.any(|displaced| displaced.index >= undo.since);

    let mut created = owned.list_dropped(wanted).into_iter();
    let keeps_created = !prunes && created.any(|(_, path)| path.created >= Some(undo.since));
    has_displaced && !keeps_created
}

impl Fingerprint {
    fn read(path: &Path) -> io::Result<Self> {
        match path.symlink_metadata() {
            Ok(found) => Ok(Self {
                digest: output::digest_path(path, &found),
                access: found
                    .is_file()
                    .then(|| [found.mode() & MODE_BITS, found.uid(), found.gid()]),
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self {
                digest: Content::Absent.to_digest(),
                access: None,
            }),
            Err(error) => Err(error),
        }
    }
}

impl Displaced {
    /// Reads the original of `dest` from `copy`. Returns `None` if the copy is lost or has changed.
    fn read_original(&self, dest: &Path, copy: &Path) -> Option<Rendered> {
        if Fingerprint::read(copy).ok()? != self.original {
            return None;
        }
        let Some([mode, user, group]) = self.original.access else {
            let target = copy.read_link().ok()?;
            return Some(Rendered::new(dest.to_owned(), Content::Link(target)));
        };

        Some(Rendered {
            dest: dest.to_owned(),
            content: Content::File(output::read_file(copy).ok()?.into()),
            mode: Some(mode),
            owner: Owner {
                user: Some(user),
                group: Some(group),
            },
            secrets: Vec::new(),
            is_expiring: false,
        })
    }
}

impl OwnedPath {
    /// Returns whether the change that is being undone has displaced something at this path.
    pub(super) fn is_displacement_undone(&self, removals: &Removals) -> bool {
        match (&self.displaced, removals.undone_since) {
            (Some(displaced), Some(since)) => displaced.index >= since,
            _ => false,
        }
    }

    /// Returns whether a rollback or an undo has put another program's file back at `dest`.
    pub(super) fn is_restored(&self, dest: &Path) -> bool {
        let (Some(displaced), None) = (&self.displaced, self.created) else {
            return false;
        };
        Fingerprint::read(dest).is_ok_and(|found| found == displaced.original)
    }

    /// Returns whether `file` displaces something that can be copied, and that is not the result of
    /// an earlier attempt at the same change.
    fn needs_copy(&self, file: &NewFile) -> bool {
        let old = file.old_digest.as_deref().unwrap_or_default();
        let is_retry = self.displaced.as_ref().is_some_and(|displaced| {
            let is_own = displaced.replacement == old && displaced.original.digest != old;
            is_own || !file.is_backed_up
        });
        !old.is_empty() && !file.was_directory && !is_retry
    }

    fn find_restoration(
        &self,
        plan: &StatePlan,
        record: &RenderRecord,
        dest: &Path,
    ) -> Option<Restoration> {
        let displaced = self.displaced.as_ref()?;
        if !dest.parent()?.is_dir() || resolve(dest) != self.resolved {
            return None;
        }

        // Keep whatever another program has put there since.
        let found = Fingerprint::read(dest).ok()?;
        let is_own = found.digest == displaced.replacement
            || record.find_written(dest) == Some(found.digest.as_str());
        if !is_own || found == displaced.original {
            return None;
        }

        let copy = backup::locate_displaced(&plan.state, dest)?;
        Some(Restoration {
            original: displaced.read_original(dest, &copy)?,
            copy,
            replacement: found.digest,
        })
    }
}

impl OwnedPaths {
    /// Copies and records what the change at `index` displaces. Call this before its commit.
    pub(crate) fn keep_displaced(
        plan: &StatePlan,
        new: &[NewFile],
        index: u64,
        is_installed: bool,
    ) -> Result<(), WriteError> {
        let mut paths = Self::peek(&plan.state).paths;
        paths.retain(|_, path| path.state == OwnedState::Named && path.incoming.is_some());
        if paths.is_empty() {
            return Ok(());
        }

        for file in new {
            let Some(path) = paths.get_mut(&file.dest) else {
                continue;
            };
            let replacement = path.incoming.clone().unwrap_or_default();
            let old = locate_old(file, is_installed);

            if path.needs_copy(file)
                && old.symlink_metadata().is_ok()
                && let Some(copy) = backup::locate_displaced(&plan.state, &file.dest)
            {
                let original = backup::save_as(Some(copy.clone()), &old)
                    .and_then(|()| Fingerprint::read(&copy))
                    .map_err(|error| file.error(error))?;
                path.displaced = Some(Displaced {
                    index,
                    original,
                    replacement,
                });
            } else if let Some(displaced) = &mut path.displaced {
                displaced.replacement = replacement;
            }
        }
        Self::update(plan, |owned| owned.paths.extend(paths)).map(drop)
    }

    /// Returns what a change to `wanted` restores once its removals are no longer deferred.
    ///
    /// A restoration waits with the removals, because the original may conflict with a created path,
    /// as two default sites do.
    pub(crate) fn list_restorations(
        &self,
        plan: &StatePlan,
        wanted: &[Rendered],
        removals: &Removals,
    ) -> Vec<Restoration> {
        let mut undone = Vec::from_iter(&self.paths);
        undone.retain(|(_, path)| {
            let has_left_earlier =
                removals.may_have_later_changes && path.state == OwnedState::Left;
            let must_stay = has_left_earlier || path.state == OwnedState::Spared;
            !must_stay && path.is_displacement_undone(removals)
        });
        if undone.is_empty() {
            return Vec::new();
        }
        let record = RenderRecord::peek(&plan.state);
        if self.has_other_history(removals, &record) {
            return Vec::new();
        }

        let resolved = resolve_all(wanted);
        let needed: BTreeSet<&Path> = resolved.iter().flat_map(|path| path.ancestors()).collect();
        let neighbors = Neighbors::read(&plan.state);
        let mut non_directories = self.list_removals(plan, wanted, &removals.to_immediate());
        let leaves = wanted
            .iter()
            .filter(|path| path.content != Content::Directory);
        non_directories.extend(leaves.map(|path| path.dest.clone()));

        let mut restorations = Vec::new();
        for (dest, path) in undone {
            let is_in_use = needed.contains(path.resolved.as_path()) || neighbors.have_taken(path);
            let may_be_unreadable = removals.is_partial && plan.find_item(dest).is_some();
            let loses_directory = dest
                .ancestors()
                .any(|above| non_directories.contains(above));
            if !is_in_use && !may_be_unreadable && !loses_directory {
                restorations.extend(path.find_restoration(plan, &record, dest));
            }
        }
        restorations
    }

    /// Adds `restorations` to the change that [`OwnedPaths::begin`] has recorded.
    pub(crate) fn begin_restoring(&mut self, restorations: &[Restoration], removals: &Removals) {
        for restoration in restorations {
            if let Some(path) = self.paths.get_mut(&restoration.original.dest)
                && let Some(displaced) = &mut path.displaced
            {
                // Keep the digest here, because the state file forgets it during the change.
                displaced.replacement.clone_from(&restoration.replacement);
                path.created = None;
                path.state = if removals.is_deferred {
                    OwnedState::Deferred
                } else {
                    OwnedState::Removing
                };
            }
        }
    }
}
