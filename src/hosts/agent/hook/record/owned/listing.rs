//! Lists the paths that a hook has left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use oxetcd_fleet::report::Leftover;
use oxetcd_hookfile::wanted::Rendered;

use super::neighbors::Neighbors;
use super::{OwnedPath, OwnedPaths, OwnedState};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::backup::locate_displaced;
use crate::hook::record::state_file::RenderRecord;

/// Returns whether `wanted` lacks a path that only an undo would remove or restore, and that the
/// hook has not yet left behind.
pub(crate) fn has_paths_to_undo(plan: &StatePlan, wanted: &[Rendered]) -> bool {
    let mut owned = OwnedPaths::peek(&plan.state);
    for path in wanted {
        owned.paths.remove(&path.dest);
    }
    owned
        .paths
        .retain(|_, path| !matches!(path.state, OwnedState::Left | OwnedState::Spared));

    let has_displaced = owned.paths.values().any(|path| path.displaced.is_some());
    has_displaced || !plan.prunes() && !owned.list_dropped(wanted).is_empty()
}

/// Returns the existing paths of the hook that are not among `named`, and that no other hook has taken.
pub(crate) fn list_unnamed(state: &Path, named: &BTreeSet<&Path>) -> Vec<PathBuf> {
    list_existing(state, |dest, _| !named.contains(dest))
}

/// Returns the existing paths that the hook no longer names, and that no other hook has taken.
pub(crate) fn list_left(state: &Path) -> Vec<PathBuf> {
    list_existing(state, |_, path| {
        matches!(path.state, OwnedState::Left | OwnedState::Spared)
    })
}

/// Returns all existing paths of the hook that no other hook has taken.
pub(crate) fn list_present(state: &Path) -> Vec<PathBuf> {
    list_existing(state, |_, _| true)
}

/// Describes `present`, which [`list_present`] has returned for the removed hook `name`, and the
/// displaced paths that stay missing.
pub(crate) fn describe_present(name: &str, state: &Path, present: &[PathBuf]) -> Vec<Leftover> {
    let owned = OwnedPaths::peek(state);
    owned.describe(name, state, present, &owned.list_missing())
}

impl OwnedPaths {
    /// Returns the displaced paths at which nothing is now, each with the index of its displacement.
    pub(crate) fn list_missing(&self) -> BTreeMap<PathBuf, u64> {
        let mut missing = self.unrestored.clone();
        for (dest, path) in &self.paths {
            if let Some(displaced) = &path.displaced {
                missing.insert(dest.clone(), displaced.index);
            }
        }

        missing.retain(|dest, _| dest.symlink_metadata().is_err());
        missing
    }

    pub(crate) fn describe(
        &self,
        hook: &str,
        state: &Path,
        present: &[PathBuf],
        missing: &BTreeMap<PathBuf, u64>,
    ) -> Vec<Leftover> {
        let to_leftover = |dest: &Path, created: Option<u64>, displaced: Option<u64>| {
            let copy = displaced.and_then(|_| locate_displaced(state, dest));
            let copy = copy.filter(|copy| copy.symlink_metadata().is_ok());
            let copy = copy.and_then(|copy| std::path::absolute(copy).ok());

            // Date an adopted path too, or every later undo would name it as its own leftover.
            let named_for = self.paths.get(dest).and_then(|path| path.named_for);
            Leftover {
                hook: hook.to_owned(),
                path: dest.display().to_string(),
                original: copy.map(|copy| copy.display().to_string()),
                index: created.max(displaced).or(named_for),
            }
        };

        // A missing path is worth a word only while its original can be put back.
        let missing = missing
            .iter()
            .map(|(dest, index)| to_leftover(dest, None, Some(*index)));
        let mut leftovers = Vec::from_iter(missing.filter(|leftover| leftover.original.is_some()));

        for dest in present {
            let path = self.paths.get(dest);
            let created = path.and_then(|path| path.created);
            let displaced = path.and_then(|path| Some(path.displaced.as_ref()?.index));
            leftovers.push(to_leftover(dest, created, displaced));
        }
        Leftover::keep_latest(&mut leftovers);
        leftovers
    }
}

fn list_existing(state: &Path, is_listed: impl Fn(&Path, &OwnedPath) -> bool) -> Vec<PathBuf> {
    let mut paths = OwnedPaths::peek(state).paths;

    // A dropped path is still in use if it contains a named path, or is another name for one.
    let mut needed = BTreeSet::<PathBuf>::new();
    for (dest, path) in &paths {
        if path.state == OwnedState::Named && !is_listed(dest, path) {
            needed.extend(path.resolved.ancestors().map(Path::to_path_buf));
        }
    }
    paths.retain(|dest, path| {
        is_listed(dest, path)
            && !needed.contains(&path.resolved)
            && path.is_at(dest)
            && !path.is_restored(dest)
    });

    if !paths.is_empty() {
        let record = RenderRecord::peek(state);
        paths.retain(|dest, path| !path.is_untouched(dest, &record));

        let neighbors = Neighbors::read(state);
        paths.retain(|_, path| !neighbors.have_taken(path) || neighbors.only_surround(path));
    }
    paths.into_keys().collect()
}
