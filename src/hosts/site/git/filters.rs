//! Finds the files that git has checked out without their filter, such as that of git-crypt or Git LFS.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::index::{Entry, LINK, SUBMODULE};
use super::repository::{GitError, Repository, to_path};

/// The number of paths in one call of git, which keeps its arguments below the kernel's limit.
const PATHS_PER_CALL: usize = 256;

impl Repository {
    /// Returns each filter of `entries` that this clone has not configured, with its files.
    pub(super) fn find_unconfigured_filters(
        &self,
        entries: &[Entry],
    ) -> Result<Vec<(String, Vec<PathBuf>)>, GitError> {
        let mut unconfigured = Vec::new();
        for (filter, paths) in self.group_by_filter(entries)? {
            if !self.has_filter(&filter)? {
                unconfigured.push((filter, paths));
            }
        }
        Ok(unconfigured)
    }

    fn group_by_filter(
        &self,
        entries: &[Entry],
    ) -> Result<BTreeMap<String, Vec<PathBuf>>, GitError> {
        let files = entries
            .iter()
            .filter(|entry| entry.mode != LINK && entry.mode != SUBMODULE && entry.path.is_file());
        let paths =
            Vec::from_iter(files.filter_map(|entry| entry.path.strip_prefix(&self.root).ok()));
        let command = ["check-attr", "-z", "filter", "--"].map(Path::new);
        let mut groups: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();

        for batch in paths.chunks(PATHS_PER_CALL) {
            let output = self.run(command.iter().chain(batch))?;
            let fields = Vec::from_iter(output.split(|byte| *byte == 0));

            for [path, _attribute, value] in fields.as_chunks::<3>().0 {
                let filter = String::from_utf8_lossy(value).into_owned();
                if !matches!(filter.as_str(), "" | "set" | "unset" | "unspecified") {
                    groups
                        .entry(filter)
                        .or_default()
                        .push(self.root.join(to_path(path)));
                }
            }
        }
        Ok(groups)
    }

    /// Returns whether `filter` has a command. One is enough, because some filters work in only one direction.
    fn has_filter(&self, filter: &str) -> Result<bool, GitError> {
        for setting in ["smudge", "process", "clean"] {
            let command = self.ask(&["config", "--get", &format!("filter.{filter}.{setting}")])?;
            if command.is_some_and(|command| !command.is_empty()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
