//! The `!file` tag of a keys file, which uses another file's content as a key's value.
//!
//! Paths are confined to the keys file's directory. Otherwise, a malicious pull request could make
//! `etcdctl diff` in CI print any file on the CI machine.

use std::io;
use std::path::{Component, Path};

use crate::fleet::history::APPLY_BYTES_MAX;
use crate::util::user_file;

#[derive(Debug, thiserror::Error)]
pub(super) enum IncludeError {
    #[error("a pipe or standard input has no directory; name the keys file itself")]
    NoDirectory,
    #[error(
        "the path must be relative, and not lead outside the directory of the keys file, also by a link"
    )]
    Outside,
    #[error("files in .git are not read, since they can hold credentials")]
    InGit,
    #[error("not a regular file")]
    NotRegular,
    #[error(transparent)]
    Unreadable(#[from] io::Error),
}

/// Reads the raw bytes of the file `name`, which must be inside `directory`. `directory` must be a canonical path.
pub(super) fn read_included(directory: Option<&Path>, name: &str) -> Result<Vec<u8>, IncludeError> {
    let directory = directory.ok_or(IncludeError::NoDirectory)?;
    let mut path = directory.to_owned();

    // Check the path after each component, so that the error cannot reveal which files exist outside the directory.
    for component in Path::new(name).components() {
        path = path.join(component).canonicalize()?;
        if component == Component::RootDir || !path.starts_with(directory) {
            return Err(IncludeError::Outside);
        }
    }

    if path.iter().any(|name| name == ".git") {
        return Err(IncludeError::InGit);
    }
    if !path.is_file() {
        return Err(IncludeError::NotRegular);
    }

    Ok(user_file::read_bytes(&path, APPLY_BYTES_MAX as u64)?)
}
