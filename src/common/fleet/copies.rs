//! The limits of the files that hooks copy from keys. Clients and hosts enforce the same ones.

use oxetcd_base::api::Api;

/// The maximum number of paths of a hook with `copy-dir`, including directories.
pub const PATHS_MAX: usize = 2000;

/// The maximum size of all copies of one hook.
pub const BYTES_MAX: usize = 16 << 20;

/// The maximum length of a name. It leaves room for the `~` of a backup.
const NAME_BYTES_MAX: usize = 254;

const PATH_BYTES_MAX: usize = 1024;
const DEPTH_MAX: usize = 32;

/// The reason why a name cannot be part of a copied tree.
#[derive(Debug, thiserror::Error)]
pub enum NameError {
    #[error("it is not a path, since a name is empty, . or .., or not UTF-8; rename it")]
    NotAPath,
    #[error("a name has a control character; rename it")]
    Control,
    #[error("names that begin with .etcd- are reserved for temporary files; rename it")]
    Reserved,
    #[error("v2 hides names that begin with _ from hosts; rename it, or use `api: v3`")]
    Hidden,
    #[error(
        "the limits are {NAME_BYTES_MAX} bytes for a name, and {PATH_BYTES_MAX} bytes and {DEPTH_MAX} levels for a path"
    )]
    TooLong,
}

/// Validates a path that is relative to the root of a tree. A valid path cannot lead out of it.
pub fn check_name(api: Api, path: &str) -> Result<(), NameError> {
    if path.contains(char::is_control) {
        return Err(NameError::Control);
    }

    for (depth, name) in path.split('/').enumerate() {
        if matches!(name, "" | "." | "..") {
            return Err(NameError::NotAPath);
        }
        if name.starts_with(".etcd-") {
            return Err(NameError::Reserved);
        }
        if name.starts_with('_') && api == Api::V2 {
            return Err(NameError::Hidden);
        }
        if name.len() > NAME_BYTES_MAX || path.len() > PATH_BYTES_MAX || depth == DEPTH_MAX {
            return Err(NameError::TooLong);
        }
    }
    Ok(())
}
