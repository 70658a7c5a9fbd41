//! Keeps the difference for which a site has last refused to overwrite a file.
//!
//! The undo may remove the refusing hook, so all hooks share the file `hooks-from.refusal`. The
//! difference may contain secrets, so that file is private.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use oxetcd_system::host::atomic_file;

use crate::saved_file;

const FORMAT: u32 = 1;
const FILE_NAME: &str = "hooks-from.refusal";

/// The stored refusal. Its functions take any file of the state directory as `sibling`.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredRefusal {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    /// The first of the refused paths.
    pub(crate) path: PathBuf,
    pub(crate) diff: String,
}

impl StoredRefusal {
    pub(crate) fn load(sibling: &Path) -> Option<Self> {
        saved_file::peek(&sibling.with_file_name(FILE_NAME))
    }

    pub(crate) fn save(sibling: &Path, path: &Path, diff: &str) -> io::Result<()> {
        let refusal = Self {
            format: FORMAT,
            path: path.to_owned(),
            diff: diff.to_owned(),
        };
        saved_file::write(&sibling.with_file_name(FILE_NAME), &refusal)
    }

    pub(crate) fn remove(sibling: &Path) -> io::Result<()> {
        atomic_file::remove_if_exists(&sibling.with_file_name(FILE_NAME))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_is_not() {
        let refusal =
            serde_json::from_slice::<StoredRefusal>(br#"{"format":1,"path":"/a","diff":"-b"}"#);
        assert_eq!(refusal.expect("a refusal").diff, "-b");
        assert!(
            serde_json::from_slice::<StoredRefusal>(br#"{"format":2,"path":"/a","diff":"-b"}"#)
                .is_err()
        );
    }
}
