//! Lists the paths that applying a rendering removes, restores or leaves behind.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use oxetcd_fleet::report::Leftover;

use super::prepare::Prepared;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::owned::{OwnedPaths, has_paths_to_undo, list_left, list_unnamed};

/// Returns the paths that applying `prepared` removes once its removals are no longer deferred.
pub(crate) fn list_prunable(plan: &StatePlan, prepared: &Prepared) -> Vec<PathBuf> {
    let Ok(wanted) = &prepared.files else {
        return Vec::new();
    };

    let removals = prepared.removals.to_immediate();
    Vec::from_iter(OwnedPaths::peek(&plan.state).list_removals(plan, wanted, &removals))
}

/// Returns the displaced paths that applying `prepared` restores along with its removals.
pub(crate) fn list_restorable(plan: &StatePlan, prepared: &Prepared) -> Vec<PathBuf> {
    let Ok(wanted) = &prepared.files else {
        return Vec::new();
    };

    let due = OwnedPaths::peek(&plan.state).list_restorations(plan, wanted, &prepared.removals);
    due.into_iter()
        .map(|restoration| restoration.original.dest)
        .collect()
}

/// Returns whether `prepared` lacks a path that only an undo would remove or restore, and
/// that the hook has not yet left behind.
pub(crate) fn depends_on_undo(plan: &StatePlan, prepared: &Prepared) -> bool {
    let Ok(wanted) = &prepared.files else {
        return false;
    };

    has_paths_to_undo(plan, wanted)
}

/// Returns what [`list_left`] will return once `prepared` is applied.
pub(crate) fn list_left_by(plan: &StatePlan, prepared: &Prepared) -> Vec<PathBuf> {
    let (Ok(wanted), None) = (&prepared.files, &prepared.hold) else {
        return list_left(&plan.state);
    };

    let named = BTreeSet::from_iter(wanted.iter().map(|path| path.dest.as_path()));
    let mut left = list_unnamed(&plan.state, &named);
    if !left.is_empty() {
        let mut pruned = BTreeSet::from_iter(list_prunable(plan, prepared));
        pruned.extend(list_restorable(plan, prepared));

        // A created path above a wanted one is, or becomes, its directory.
        let owned = OwnedPaths::peek(&plan.state);
        let parents = BTreeSet::from_iter(named.iter().copied().flat_map(Path::ancestors));
        let is_parent = |dest: &Path| parents.contains(dest) && owned.has_created(dest);
        left.retain(|dest| !pruned.contains(dest) && !is_parent(dest));
    }
    left
}

/// Describes `left`, which [`list_left_by`] has returned, and the displaced paths that stay missing.
pub(crate) fn describe_left(
    plan: &StatePlan,
    prepared: &Prepared,
    left: &[PathBuf],
) -> Vec<Leftover> {
    let owned = OwnedPaths::peek(&plan.state);
    let mut missing = owned.unrestored.clone();

    if let (Ok(wanted), None) = (&prepared.files, &prepared.hold) {
        missing = owned.list_missing();
        for path in wanted {
            missing.remove(&path.dest);
        }
        if !missing.is_empty() {
            let restored = list_restorable(plan, prepared);
            missing.retain(|dest, _| !restored.contains(dest));
        }
    }
    owned.describe(&plan.name, &plan.state, left, &missing)
}
