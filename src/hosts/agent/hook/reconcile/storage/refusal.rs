//! Keeps the difference for which a site has last refused to overwrite a file.
//!
//! The undo may remove the refusing hook, so all hooks share the file `hooks-from.refusal`. The
//! difference may contain secrets, so that file is private.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use oxetcd_system::host::atomic_file;

const FORMAT: u32 = 1;
const FILE_NAME: &str = "hooks-from.refusal";

/// The stored refusal. Its functions take any file of the state directory as `sibling`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Refusal {
    format: u32,
    /// The first of the refused paths.
    pub(crate) path: PathBuf,
    pub(crate) diff: String,
}

impl Refusal {
    pub(crate) fn load(sibling: &Path) -> Option<Self> {
        Self::parse(&fs::read(sibling.with_file_name(FILE_NAME)).ok()?)
    }

    pub(crate) fn save(sibling: &Path, path: &Path, diff: &str) -> io::Result<()> {
        let bytes = serde_json::to_vec(&Self {
            format: FORMAT,
            path: path.to_owned(),
            diff: diff.to_owned(),
        })?;
        let file = sibling.with_file_name(FILE_NAME);
        atomic_file::write(&file, &bytes, atomic_file::PRIVATE).map(drop)
    }

    pub(crate) fn remove(sibling: &Path) -> io::Result<()> {
        atomic_file::remove_if_exists(&sibling.with_file_name(FILE_NAME))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let parsed = serde_json::from_slice::<Self>(bytes).ok();
        parsed.filter(|refusal| refusal.format == FORMAT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_and_a_later_one_is_not() {
        let refusal = Refusal::parse(br#"{"format":1,"path":"/a","diff":"-b"}"#);
        assert_eq!(refusal.expect("a refusal").diff, "-b");
        assert!(Refusal::parse(br#"{"format":2,"path":"/a","diff":"-b"}"#).is_none());
    }
}
