//! Records the existing files that a site may replace without `overwrite`: those that `prepare`
//! has installed, and those that the service has left at its retirement.
//!
//! The record is `NAME.replaceable`. It outlasts a failure and a retirement, as the files do. It has
//! their digests, so that a later edit by hand is protected.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::hook::output::{WriteError, digest_path};
use crate::saved_file;

const FORMAT: u32 = 1;
const EXTENSION: &str = "replaceable";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplaceableFiles {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    /// The paths that had nothing to protect when an unfinished `prepare` began.
    pub(super) vacant: BTreeSet<PathBuf>,
    /// The digests of what `prepare` has put at vacant paths.
    prepared: BTreeMap<PathBuf, String>,
    /// The digests of the service's files at its retirement.
    pub(crate) retired: BTreeMap<PathBuf, String>,
}

impl ReplaceableFiles {
    /// Reads the record beside the state file `state`. An unusable record allows nothing.
    pub(crate) fn load(state: &Path) -> Self {
        saved_file::peek(&state.with_extension(EXTENSION)).unwrap_or_default()
    }

    /// Edits the record, and saves it durably if it has changed.
    pub(crate) fn update(state: &Path, edit: impl FnOnce(&mut Self)) -> Result<(), WriteError> {
        let before = Self::load(state);
        let mut files = before.clone();
        edit(&mut files);
        if files == before {
            return Ok(());
        }

        files.format = FORMAT;
        let path = state.with_extension(EXTENSION);
        saved_file::write(&path, &files).map_err(|error| WriteError::new(&path, error))
    }

    /// Returns whether nothing at `dest` needs protection.
    pub(super) fn allows(&self, dest: &Path) -> bool {
        let Some(found) = read_digest(dest) else {
            return true;
        };
        let known = [self.prepared.get(dest), self.retired.get(dest)];
        self.vacant.contains(dest) || !found.is_empty() && known.contains(&Some(&found))
    }

    /// Records what `prepare` has left at the vacant paths.
    pub(crate) fn end_prepare(&mut self) {
        for dest in std::mem::take(&mut self.vacant) {
            if let Some(digest) = read_digest(&dest) {
                self.prepared.insert(dest, digest);
            }
        }
    }
}

fn read_digest(dest: &Path) -> Option<String> {
    Some(digest_path(dest, &dest.symlink_metadata().ok()?))
}

#[cfg(test)]
mod tests {
    use std::{fs, io};

    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_allows_nothing() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("a.replaceable");
        let stored = r#"{"format":1,"vacant":["/a"],"prepared":{"/b":"cd"},"retired":{"/b":"ef"}}"#;

        fs::write(&path, stored)?;
        assert_eq!(
            serde_json::to_string(&ReplaceableFiles::load(&path))?,
            stored
        );
        fs::write(&path, stored.replace(":1,", ":2,"))?;
        assert_eq!(ReplaceableFiles::load(&path), ReplaceableFiles::default());
        Ok(())
    }
}
