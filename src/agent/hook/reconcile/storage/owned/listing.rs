//! Lists the paths that a hook is about to remove, or has left behind.

use std::path::{Path, PathBuf};

use super::neighbors::Neighbors;
use super::{OwnedPath, OwnedPaths, PathState};
use crate::agent::hook::reconcile::plan::StatePlan;
use crate::agent::hook::reconcile::rendering::prepare::Prepared;

/// Returns the paths that applying `prepared` removes once its removals are no longer deferred.
pub(crate) fn list_prunable(plan: &StatePlan, prepared: &Prepared) -> Vec<PathBuf> {
    let Ok(wanted) = &prepared.files else {
        return Vec::new();
    };

    let removals = prepared.removals.to_immediate();
    Vec::from_iter(OwnedPaths::peek(&plan.state).list_removals(plan, wanted, &removals))
}

/// Returns whether `prepared` lacks a path that the hook has created, and has not yet left behind.
pub(crate) fn has_dropped(plan: &StatePlan, prepared: &Prepared) -> bool {
    let owned = OwnedPaths::peek(&plan.state);
    prepared.files.as_ref().is_ok_and(|wanted| {
        owned
            .list_dropped(wanted)
            .iter()
            .any(|(_, path)| path.state != PathState::Left)
    })
}

/// Returns the existing paths that the hook no longer names, and that no other hook has taken.
pub(crate) fn list_left(state: &Path) -> Vec<PathBuf> {
    list_existing(state, |path| {
        matches!(path.state, PathState::Left | PathState::Spared)
    })
}

/// Returns all existing paths of the hook that no other hook has taken.
pub(crate) fn list_present(state: &Path) -> Vec<PathBuf> {
    list_existing(state, |_| true)
}

fn list_existing(state: &Path, is_listed: impl Fn(&OwnedPath) -> bool) -> Vec<PathBuf> {
    let mut paths = OwnedPaths::peek(state).paths;
    paths.retain(|dest, path| is_listed(path) && path.is_at(dest));

    if !paths.is_empty() {
        let neighbors = Neighbors::read(state);
        paths.retain(|_, path| !neighbors.have_taken(path));
    }
    paths.into_keys().collect()
}
