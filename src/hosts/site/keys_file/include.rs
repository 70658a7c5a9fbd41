//! The `!file` and `!dir` tags of a keys file, which use the contents of other files as values.
//!
//! Paths are confined to the keys file's directory, and to the files that its repository tracks.
//! Otherwise, a malicious pull request could make `etcdctl diff` in CI print any file on the CI
//! machine, such as a secret that the job has decrypted into the checkout.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::path::{Component, Path, PathBuf};

use oxetcd_base::api::Api;
use oxetcd_base::util::user_file;
use oxetcd_fleet::copies::{NameError, PATHS_MAX, check_name};
use oxetcd_fleet::history::APPLY_BYTES_MAX;

use super::tracked::list_tracked;
use crate::git::GitError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum IncludeError {
    #[error("a pipe or standard input has no directory; name the keys file itself")]
    NoDirectory,
    #[error(
        "the path must be relative, and not lead outside the directory of the keys file, also by a link, \
         unless git tracks both files in one repository"
    )]
    Outside,
    #[error(
        "only git can tell whether a path outside the directory of the keys file may be read: {0}"
    )]
    Git(String),
    #[error("files in .git are not read, since they can hold credentials")]
    InGit,
    #[error("not a regular file")]
    NotRegular,
    #[error("not a regular file; a directory, or a link to one, needs a !dir of its own")]
    Directory,
    #[error("not a directory; use !file for a file")]
    NotDirectory,
    #[error("the directory has no files")]
    Empty,
    #[error(
        "more than the limit of {PATHS_MAX} files and directories; split it, or fetch an archive with `prepare`"
    )]
    TooManyPaths,
    #[error("{0:?}: {1}")]
    Name(String, NameError),
    #[error(transparent)]
    Unreadable(#[from] io::Error),
}

/// The files that one keys file may include.
pub(crate) struct Includes<'d> {
    /// The canonical directory of the keys file.
    directory: Option<&'d Path>,
    tracked: OnceCell<Result<BTreeSet<PathBuf>, GitError>>,
}

impl<'d> Includes<'d> {
    pub(crate) fn new(directory: Option<&'d Path>) -> Self {
        Self {
            directory,
            tracked: OnceCell::new(),
        }
    }

    /// Reads the raw bytes of the file `name`.
    pub(crate) fn read(&self, name: &str) -> Result<Vec<u8>, IncludeError> {
        self.read_within(name, APPLY_BYTES_MAX)
    }

    /// Reads the raw bytes of the file `name`, unless it has more than `bytes_max`.
    pub(crate) fn read_within(
        &self,
        name: &str,
        bytes_max: usize,
    ) -> Result<Vec<u8>, IncludeError> {
        let path = self.resolve(name)?;
        if path.is_dir() {
            return Err(IncludeError::Directory);
        }
        if !path.is_file() {
            return Err(IncludeError::NotRegular);
        }

        Ok(user_file::read_bytes(&path, bytes_max as u64)?)
    }

    /// Returns whether `name` is a link that git may track, to a file that git does not track.
    pub(crate) fn is_tracked_link_to_untracked(&self, name: &str) -> bool {
        let Some(directory) = self.directory else {
            return false;
        };
        let link = directory.join(name);
        if !link.is_symlink() {
            return false;
        }

        let Ok(tracked) = self.tracked.get_or_init(|| list_tracked(directory)) else {
            return true;
        };
        tracked.contains(&link)
            && !link
                .canonicalize()
                .is_ok_and(|target| tracked.contains(&target))
    }

    /// Returns the sorted relative paths of all files below the directory `name`. Follows no link
    /// below it, and skips `.git`.
    pub(super) fn list(&self, name: &str, api: Api) -> Result<Vec<String>, IncludeError> {
        let root = self.resolve(name)?;
        if !root.is_dir() {
            return Err(IncludeError::NotDirectory);
        }

        let mut files = Vec::new();
        let mut directories = vec![String::new()];
        let mut count = 1;
        while let Some(directory) = directories.pop() {
            for entry in root.join(&directory).read_dir()? {
                let entry = entry?;
                let name = entry.file_name();
                if name == ".git" {
                    continue;
                }

                let path = format!("{directory}{}", name.to_string_lossy());
                if name.to_str().is_none() {
                    return Err(IncludeError::Name(path, NameError::NotAPath));
                }
                check_name(api, &path).map_err(|error| IncludeError::Name(path.clone(), error))?;
                count += 1;
                if count > PATHS_MAX {
                    return Err(IncludeError::TooManyPaths);
                }

                if entry.file_type()?.is_dir() {
                    directories.push(path + "/");
                } else {
                    files.push(path);
                }
            }
        }

        // Refuse an empty directory, because a submodule that is not checked out would remove its keys.
        if files.is_empty() {
            return Err(IncludeError::Empty);
        }
        files.sort();
        Ok(files)
    }

    /// Returns the canonical path of `name`, if it may be included.
    fn resolve(&self, name: &str) -> Result<PathBuf, IncludeError> {
        let directory = self.directory.ok_or(IncludeError::NoDirectory)?;
        let is_allowed = |path: &Path| {
            if path.starts_with(directory) {
                return Ok(true);
            }
            match self.tracked.get_or_init(|| list_tracked(directory)) {
                Ok(tracked) => Ok(tracked.contains(directory) && tracked.contains(path)),
                Err(error) => Err(IncludeError::Git(error.to_string())),
            }
        };

        // Check the path at each component, so that the error cannot reveal which other files exist.
        let mut path = directory.to_owned();
        for component in Path::new(name).components() {
            path.push(component);
            if component != Component::ParentDir && !is_allowed(&path)? {
                return Err(IncludeError::Outside);
            }
            path = path.canonicalize()?;
            if component == Component::RootDir || !is_allowed(&path)? {
                return Err(IncludeError::Outside);
            }
        }

        if path.iter().any(|name| name == ".git") {
            return Err(IncludeError::InGit);
        }
        Ok(path)
    }
}

/// Returns whether a path looks like a file that an editor, a merge or a file manager has left.
pub(super) fn is_leftover(path: &str) -> bool {
    let endings = ["~", "#", ".swp", ".swo", ".orig", ".rej", ".DS_Store"];
    endings.iter().any(|ending| path.ends_with(ending))
}
