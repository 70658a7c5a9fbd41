//! The metadata by which a hook notices that another program has changed one of its paths.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::owned::OwnedPaths;
use crate::hook::output::{self, Signature};
use crate::hook::plan::state::{FilePlan, StatePlan};

impl StatePlan {
    /// Returns metadata that changes whenever one of the hook's paths is edited, replaced or
    /// removed. It has one element for each item, which is `None` if the path is wrongly missing.
    pub(crate) fn signature_of_files(&self) -> Signature {
        self.files.iter().map(|file| self.sign_item(file)).collect()
    }

    /// Returns whether none of the paths that the hook writes exists yet.
    pub(crate) fn lacks_all_files(&self) -> bool {
        // A hook that only removes paths acts on a service that is already set up.
        let mut written = self
            .files
            .iter()
            .filter(|file| !file.is_absent())
            .peekable();
        let only_removes =
            written.peek().is_none() && self.has_templates() && self.hook.site_unit().is_none();
        !only_removes && written.all(|file| file.dest.symlink_metadata().is_err())
    }

    fn sign_item(&self, file: &FilePlan) -> Option<[u64; 4]> {
        let own = sign(&file.dest);
        if file.is_absent() {
            return Some(own.unwrap_or_default());
        }
        if !file.is_tree() {
            return own;
        }

        let mut hasher = DefaultHasher::new();
        own?.hash(&mut hasher);
        for dest in OwnedPaths::peek(&self.state).list_managed(self) {
            if dest.starts_with(&file.dest)
                && let Some(found) = sign(&dest)
            {
                found.hash(&mut hasher);
            }
        }
        Some([hasher.finish(), 0, 0, 0])
    }
}

fn sign(dest: &Path) -> Option<[u64; 4]> {
    let found = dest.symlink_metadata().ok()?;
    if !found.is_dir() {
        return Some(output::sign(&found));
    }

    // Leave out a directory's ctime, which changes whenever its service creates a file in it.
    Some([
        found.ino(),
        found.mode().into(),
        found.uid().into(),
        found.gid().into(),
    ])
}
