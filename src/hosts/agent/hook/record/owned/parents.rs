//! Lets a hook with `prune` turn an implicit directory into a file or a link, and back.
//!
//! An implicit directory is one that no item names, and that exists only for the paths in it. For
//! one change, it is recorded like a named directory, so that staging, the journal and the rollback
//! need no rules of their own.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_system::host::atomic_file::{MODE_BITS, Owner};

use super::neighbors::Neighbors;
use super::{OwnedPath, OwnedPaths, OwnedState, Removals, read_clock_ms};
use crate::hook::output::directory::{self, resolve};
use crate::hook::output::{WriteError, create_directory_of};
use crate::hook::plan::state::StatePlan;

impl OwnedPaths {
    /// Returns the implicit directories that `wanted` needs in place of the hook's own files and links.
    pub(crate) fn list_new_parents(&self, plan: &StatePlan, wanted: &[Rendered]) -> Vec<Rendered> {
        let mut parents = BTreeSet::new();
        for path in wanted.iter().filter(|path| path.content != Content::Absent) {
            if plan.prunes()
                && let Some(top) = self.find_replaced_above(&plan.state, &path.dest)
            {
                let ancestors = path.dest.ancestors();
                parents.extend(ancestors.take_while(|above| above.starts_with(top)));
            }
        }
        for path in wanted {
            parents.remove(path.dest.as_path());
        }

        let to_directory = |dest: &Path| {
            let mut parent = Rendered::new(dest.to_owned(), Content::Directory);
            if let Some(&Some([mode, user, group])) = self.implicit.get(dest) {
                parent.mode = Some(mode);
                parent.owner = Owner {
                    user: Some(user),
                    group: Some(group),
                };
            }
            parent
        };
        parents.into_iter().map(to_directory).collect()
    }

    /// Creates the directories of `create-dirs`, except those that take the place of a file or a
    /// link. Returns those that were missing, if the hook prunes.
    pub(crate) fn create_directories(&self, plan: &StatePlan) -> Result<Vec<PathBuf>, WriteError> {
        if !plan.prunes() {
            return plan.create_directories().map(|()| Vec::new());
        }

        let mut missing = Vec::new();
        let mut rest = plan.clone();
        for file in rest.files.iter_mut().filter(|file| file.creates_dirs) {
            if let Some(top) = self.find_replaced_above(&plan.state, &file.dest) {
                create_directory_of(top)?;
                file.creates_dirs = false;
                continue;
            }

            let parents = file.dest.ancestors().skip(1);
            let absent = parents.take_while(|above| above.symlink_metadata().is_err());
            missing.extend(absent.map(Path::to_owned));
        }

        rest.create_directories()?;
        missing.retain(|dest| directory::exists(dest));
        Ok(missing)
    }

    /// Records the implicit directories that the hook has created, or is about to create.
    pub(crate) fn note_implicit(&mut self, directories: Vec<PathBuf>) {
        for dest in directories {
            self.implicit.entry(dest).or_default();
        }
    }

    /// Returns where each of the hook's items will be once it is installed.
    pub(crate) fn resolve_dests(plan: &StatePlan) -> Vec<PathBuf> {
        if !plan.prunes() {
            return plan.resolved_dests();
        }

        let owned = Self::peek(&plan.state);
        let resolve_dest = |dest: &Path| {
            let top = owned.find_replaced_above(&plan.state, dest).unwrap_or(dest);
            let mut resolved = resolve(top);
            resolved.extend(dest.components().skip(top.components().count()));
            resolved
        };
        let dests = plan.files.iter().map(|file| resolve_dest(&file.dest));
        dests.collect()
    }

    /// Returns the ancestor of `dest` at which a directory replaces a file or a link that the hook
    /// has created. That holds until the change has passed.
    pub(super) fn find_replaced_above<'d>(&self, state: &Path, dest: &'d Path) -> Option<&'d Path> {
        dest.ancestors().skip(1).find(|above| {
            let Some(path) = self.paths.get(*above).filter(|path| path.created.is_some()) else {
                return false;
            };
            if path.is_directory {
                return path.changes_kind && path.state == OwnedState::Named;
            }

            !matches!(path.state, OwnedState::Left | OwnedState::Spared)
                && path.is_at(above)
                && !directory::exists(above)
                && !Neighbors::read(state).have_taken(path)
        })
    }

    /// Records each implicit directory that is in the way of `wanted` as a created one, provided
    /// that the change empties it.
    pub(super) fn claim_emptied(
        &mut self,
        plan: &StatePlan,
        wanted: &[Rendered],
        removals: &Removals,
    ) {
        let mut leaves = Vec::from_iter(wanted);
        leaves.retain(|leaf| {
            let path = self.paths.get(&leaf.dest);
            let was_named = path.is_some_and(|path| path.is_directory && path.created.is_none());
            leaf.content != Content::Directory && !was_named && directory::exists(&leaf.dest)
        });
        if !plan.prunes() || leaves.is_empty() {
            return;
        }

        let removed = self.list_removals(plan, wanted, removals);
        for leaf in leaves {
            let emptied = self.list_emptied(&leaf.dest, &|entry| removed.contains(entry));
            for dest in emptied.unwrap_or_default() {
                self.claim(dest);
            }
        }
    }

    /// Returns `dest` and the directories in it, if they are the hook's own and the removals leave
    /// nothing else. An empty directory is the hook's own only if it has created that directory.
    ///
    /// # Errors
    ///
    /// The first path that belongs to another program.
    pub(crate) fn list_emptied(
        &self,
        dest: &Path,
        is_removed: &impl Fn(&Path) -> bool,
    ) -> Result<Vec<PathBuf>, PathBuf> {
        let mut emptied = vec![dest.to_owned()];
        let mut is_own = self.implicit.contains_key(dest);

        for entry in fs::read_dir(dest).map_err(|_| dest.to_owned())? {
            let entry = entry.map_err(|_| dest.to_owned())?.path();
            if directory::is_temporary(&entry) {
                continue;
            }

            is_own = true;
            if is_removed(&entry) {
                continue;
            }
            if !directory::exists(&entry) {
                return Err(entry);
            }
            emptied.extend(self.list_emptied(&entry, is_removed)?);
        }

        if !is_own {
            return Err(dest.to_owned());
        }
        Ok(emptied)
    }

    /// Forgets each implicit directory that is gone, unless an undo may bring it back.
    pub(super) fn forget_missing_implicit(&mut self) {
        self.implicit.retain(|dest, _| {
            directory::exists(dest) || dest.ancestors().any(|above| self.paths.contains_key(above))
        });
    }

    fn claim(&mut self, dest: PathBuf) {
        let found = dest.symlink_metadata().ok();
        let access = found.map(|found| [found.mode() & MODE_BITS, found.uid(), found.gid()]);
        self.implicit.insert(dest.clone(), access);

        let mut path = OwnedPath::new(resolve(&dest), true, read_clock_ms());
        // Use index 0, because no undone change has created the directory.
        path.created = Some(0);
        self.paths.insert(dest, path);
    }
}
