//! Lists the paths that git tracks.

use std::path::PathBuf;

use super::repository::{GitError, Repository, split_records, to_path};

/// The modes by which git tells the kinds of entry apart.
pub(super) const EXECUTABLE: &str = "100755";
pub(super) const LINK: &str = "120000";
pub(super) const SUBMODULE: &str = "160000";

/// An entry of the index.
pub(super) struct Entry {
    /// The absolute path in the working tree.
    pub(super) path: PathBuf,
    pub(super) mode: String,
    /// The ID of the content, or of a submodule's commit.
    pub(super) id: String,
    /// Whether the entry has the skip-worktree bit, which a sparse checkout sets.
    pub(super) is_skipped: bool,
    pub(super) is_assumed_unchanged: bool,
}

impl Repository {
    /// Returns the absolute paths of the tracked files, including those of initialized submodules.
    pub(crate) fn list_tracked(&self) -> Result<Vec<PathBuf>, GitError> {
        let mut paths = Vec::new();
        for entry in self.read_index()? {
            if let Some(submodule) = entry.to_submodule() {
                paths.extend(submodule.list_tracked()?);
            }
            paths.push(entry.path);
        }
        Ok(paths)
    }

    pub(super) fn read_index(&self) -> Result<Vec<Entry>, GitError> {
        self.check_root()?;
        let listing = self.run(["ls-files", "-z", "--stage", "-v"])?;

        // git treats a missing index as an empty one, in which nothing would be tracked or skipped.
        if listing.is_empty()
            && let Some(head) = self.read_head()?
            && !self.run(["ls-tree", head.as_str()])?.is_empty()
        {
            return Err(GitError::NoIndex(self.root.clone()));
        }

        let parse = |record: &[u8]| {
            self.parse_entry(record).ok_or_else(|| GitError::Failed {
                root: self.root.clone(),
                message: String::from_utf8_lossy(record).into_owned(),
            })
        };
        split_records(&listing).map(parse).collect()
    }

    /// Parses `TAG MODE ID STAGE<tab>PATH`. The tag is in lower case if git assumes the file unchanged.
    fn parse_entry(&self, record: &[u8]) -> Option<Entry> {
        let tab = memchr::memchr(b'\t', record)?;
        let mut fields = str::from_utf8(&record[..tab]).ok()?.split(' ');
        let tag = fields.next()?;

        Some(Entry {
            path: self.root.join(to_path(&record[tab + 1..])),
            mode: fields.next()?.to_owned(),
            id: fields.next()?.to_owned(),
            is_skipped: tag.eq_ignore_ascii_case("S"),
            is_assumed_unchanged: tag.starts_with(|letter: char| letter.is_ascii_lowercase()),
        })
    }
}

impl Entry {
    /// Returns the repository of an initialized submodule.
    pub(super) fn to_submodule(&self) -> Option<Repository> {
        if self.mode != SUBMODULE || self.path.is_symlink() {
            return None;
        }
        Repository::at(&self.path)
    }
}
