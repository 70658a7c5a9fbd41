//! Locates the directory `.packages`, in which all hooks keep what they know about packages.

use std::path::{Path, PathBuf};

/// Returns the shared directory, which is beside the state file of any hook.
pub(super) fn locate_directory(state: &Path) -> PathBuf {
    let directory = state.with_file_name(".packages");
    std::path::absolute(&directory).unwrap_or(directory)
}
