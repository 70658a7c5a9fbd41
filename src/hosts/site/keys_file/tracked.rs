//! Lists the files that git tracks.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::git::{GitError, Repository};

/// Returns the tracked files of the repository that contains the canonical `directory`, and their directories.
/// Outside a repository, nothing is tracked.
pub(super) fn list_tracked(directory: &Path) -> Result<BTreeSet<PathBuf>, GitError> {
    let mut paths = BTreeSet::new();
    let Some(repository) = Repository::find(directory) else {
        return Ok(paths);
    };

    for file in repository.list_tracked()? {
        let is_inside = |path: &&Path| path.starts_with(repository.root());
        paths.extend(file.ancestors().take_while(is_inside).map(Path::to_owned));
    }
    Ok(paths)
}
