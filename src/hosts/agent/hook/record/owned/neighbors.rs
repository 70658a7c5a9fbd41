//! Follows a path that moves from one hook to another.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::{EXTENSION, OwnedPath, OwnedPaths};
use crate::hook::record::declared::{find_declared_item, find_declaring_hook};
use crate::saved_file;

/// The records of the other hooks in a state directory, including removed hooks.
pub(super) struct Neighbors {
    state: PathBuf,
    /// The record of the hook that named each path last, by resolved path.
    paths: BTreeMap<PathBuf, OwnedPath>,
}

impl Neighbors {
    pub(super) fn read(state: &Path) -> Self {
        let own = state.with_extension(EXTENSION);
        let mut paths = Vec::new();
        for file in saved_file::list_alike(&own) {
            if file.file_name() != own.file_name() {
                paths.extend(OwnedPaths::peek(&file).paths.into_values());
            }
        }

        paths.sort_by_key(|path| path.named_at_ms);
        Self {
            state: state.to_owned(),
            paths: paths
                .into_iter()
                .map(|path| (path.resolved.clone(), path))
                .collect(),
        }
    }

    pub(super) fn find(&self, resolved: &Path) -> Option<&OwnedPath> {
        self.paths.get(resolved)
    }

    /// Returns whether `path` has moved to another hook, even one that has not run yet.
    pub(super) fn have_taken(&self, path: &OwnedPath) -> bool {
        let other = self.paths.get(&path.resolved);
        other.is_some_and(|other| other.named_at_ms >= path.named_at_ms)
            || find_declaring_hook(&self.state, &path.resolved).is_some()
    }

    /// Returns whether `path` lies in a tree that another hook has copied without it.
    pub(super) fn only_surround(&self, path: &OwnedPath) -> bool {
        !self.paths.contains_key(&path.resolved)
            && find_declared_item(&self.state, &path.resolved)
                .is_some_and(|(_, root)| self.paths.contains_key(&root))
    }

    /// Returns whether another hook has adopted `path`, which may be missing while it moves.
    pub(super) fn have_adopted(&self, path: &OwnedPath) -> bool {
        let other = self.paths.get(&path.resolved);
        other.is_some_and(OwnedPath::is_named_and_adopted)
    }

    /// Makes `path` the successor of another hook's record of the same file, if there is one.
    pub(super) fn hand_over(&self, path: &mut OwnedPath) {
        if let Some(other) = self.paths.get(&path.resolved) {
            // Use index 0, because an undo of the move must not remove the file.
            path.created = other.created.and(Some(0));
            // Keep the order of the hooks even if the clock was set back.
            path.named_at_ms = path.named_at_ms.max(other.named_at_ms.saturating_add(1));
        }
    }
}
