//! The metadata by which a hook notices that another program has changed one of its paths.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use oxetcd_hookfile::schema::announcer::Announcer;
use oxetcd_hookfile::site::find_announcer;

use super::owned::OwnedPaths;
use crate::hook::output::{self, Signature};
use crate::hook::plan::state::{FilePlan, StatePlan};
use crate::hook::status::hold::ACCEPT;

impl StatePlan {
    /// Returns whether one of the hook's input files, such as a template, has changed. `signature`
    /// is the earlier file metadata to compare with.
    pub(crate) fn has_other_sources(&self, signature: &Signature) -> bool {
        let sources = self.files.len()..;
        signature.get(sources.clone()) != self.signature().get(sources)
    }

    /// Returns the metadata of the hook's files. Callers compare it with an earlier result to
    /// detect changes.
    ///
    /// The output files come first. The list also covers the hook's source files, such as
    /// templates, and its announcer. Running `etcdctl hook retry` or `hook accept` changes the result too, because
    /// these commands signal the hook through files.
    pub(crate) fn signature(&self) -> Signature {
        // Resolve a symlinked template, so that an edit of the link's target is detected.
        let templates = self
            .files
            .iter()
            .filter_map(FilePlan::template_path)
            .map(|path| path.canonicalize().unwrap_or_default());

        let retry = self.rolls_back.then(|| self.retry_path());
        let hook_file = self
            .at_once
            .map(|_| self.directory.join(format!("{}.yaml", self.name)));
        let others = retry
            .into_iter()
            .chain(hook_file)
            .chain([self.state.with_extension(ACCEPT)]);

        let mut signature = self.signature_of_writes();
        signature.extend(output::signature(
            &templates.chain(others).collect::<Vec<_>>(),
        ));
        signature
    }

    /// Returns the first part of [`Self::signature`], which covers the paths that a turn writes.
    pub(crate) fn signature_of_writes(&self) -> Signature {
        let announcer = find_announcer(&self.hook).map(Announcer::to_path);
        let mut signature = self.signature_of_files();
        signature.extend(output::signature(announcer.as_slice()));
        signature
    }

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
