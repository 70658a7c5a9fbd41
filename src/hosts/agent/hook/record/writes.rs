//! Remembers for which keys a state hook has last written each of its files.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::state_file::{FileWrite, FileWrites, RenderRecord};
use crate::saved_file;

impl RenderRecord {
    /// Records that the files now have the digests `next`, for the keys at `index`.
    pub(crate) fn replace_files(&mut self, next: BTreeMap<PathBuf, String>, index: u64) {
        let write = FileWrite {
            after: self.index,
            index,
        };
        for (dest, digest) in &next {
            if self.files.get(dest) != Some(digest) {
                self.writes.pending.insert(dest.clone(), write);
            }
        }
        self.files = next;
    }

    pub(crate) fn confirm_writes(&mut self) {
        let FileWrites { passed, pending } = &mut self.writes;
        passed.append(pending);
        passed.retain(|dest, _| self.files.contains_key(dest));
    }
}

/// Lists the files of the hook `name`, each with its last write if that is known.
///
/// # Errors
///
/// The hook's record in the state `directory` exists, but cannot be read.
pub fn list_files(directory: &Path, name: &str) -> io::Result<Vec<(PathBuf, Option<FileWrite>)>> {
    let path = directory.join(format!("{name}.rendered"));
    let record: Option<RenderRecord> = saved_file::read(&path, "restart the hook")?;
    let RenderRecord { files, writes, .. } = record.unwrap_or_default();

    let add_write = |dest: PathBuf| {
        let write = writes
            .pending
            .get(&dest)
            .or_else(|| writes.passed.get(&dest))
            .copied();
        (dest, write)
    };
    Ok(files.into_keys().map(add_write).collect())
}
