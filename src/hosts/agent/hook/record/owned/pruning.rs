//! Decides which paths a change removes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::wanted::{Content, Rendered};

use super::neighbors::Neighbors;
use super::{OwnedPath, OwnedPaths, OwnedState, Removals, resolve_all};
use crate::hook::output::directory;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::state_file::RenderRecord;

impl OwnedPaths {
    /// Returns the paths that a change to `wanted` removes.
    pub(crate) fn list_removals(
        &self,
        plan: &StatePlan,
        wanted: &[Rendered],
        removals: &Removals,
    ) -> BTreeSet<PathBuf> {
        let leaves = wanted
            .iter()
            .filter(|path| path.content != Content::Directory);
        let leaves = BTreeSet::from_iter(leaves.map(|path| path.dest.as_path()));

        let mut dropped = self.list_dropped(wanted);
        dropped.retain(|(dest, path)| {
            let is_undone = removals
                .undone_since
                .is_some_and(|since| path.created >= Some(since));
            let may_be_unreadable = removals.is_partial && plan.find_item(dest).is_some();
            // A directory must be emptied at once if something else takes its place.
            let can_wait = || !dest.ancestors().any(|above| leaves.contains(above));
            let is_urgent = removals.prunes_trees && plan.find_item(dest).is_some();
            let must_stay = may_be_unreadable || removals.is_deferred && !is_urgent && can_wait();
            let is_obsolete = plan.prunes() || is_undone;
            is_obsolete && !must_stay && !path.is_displacement_undone(removals)
        });
        if dropped.is_empty() || self.has_other_history(removals, &RenderRecord::peek(&plan.state))
        {
            return BTreeSet::new();
        }

        // Compare resolved paths, because /lib/a and /usr/lib/a can be the same file.
        let resolved = resolve_all(wanted);
        let needed: BTreeSet<&Path> = resolved.iter().flat_map(|path| path.ancestors()).collect();
        let neighbors = Neighbors::read(&plan.state);

        // Visit the content of a directory first, because only an emptied directory is removed.
        let mut removed = BTreeSet::<PathBuf>::new();
        for (dest, path) in dropped.into_iter().rev() {
            let is_removable = dest.symlink_metadata().is_ok_and(|found| {
                let is_emptied = || {
                    matches!(
                        directory::find_remaining(dest, |entry| removed.contains(entry)),
                        Ok(None)
                    )
                };
                found.is_file() || found.is_symlink() || found.is_dir() && is_emptied()
            });
            if is_removable
                && !needed.contains(path.resolved.as_path())
                && !neighbors.have_taken(path)
            {
                removed.insert(dest.clone());
            }
        }
        removed
    }

    /// Returns the existing paths that the hook has created and that `wanted` lacks.
    pub(super) fn list_dropped(&self, wanted: &[Rendered]) -> Vec<(&PathBuf, &OwnedPath)> {
        let named: BTreeSet<&Path> = wanted.iter().map(|path| path.dest.as_path()).collect();
        let dropped = self.paths.iter().filter(|(dest, path)| {
            let is_own = path.created.is_some() && path.state != OwnedState::Spared;
            is_own && !named.contains(dest.as_path()) && path.is_at(dest)
        });
        dropped.collect()
    }

    /// Returns whether the keys come from a restored or new cluster, in which nobody has removed
    /// what is missing.
    pub(super) fn has_other_history(&self, removals: &Removals, record: &RenderRecord) -> bool {
        if removals.cluster.is_none() {
            return false;
        }

        let is_another = self.cluster.is_some() && self.cluster != removals.cluster;
        let is_rewound = record.cluster == removals.cluster && removals.index < record.index;
        is_another || is_rewound
    }
}
