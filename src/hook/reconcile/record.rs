//! The state file of a hook by state: what it has done last, in JSON.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::hook::event::state::{Lock, StateError, replace_file};

/// The last result of a hook.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The key it watches; a v3 key follows `v3:`.
    pub(super) key: String,
    /// The id of the cluster, if a member has told it.
    pub(super) cluster: Option<String>,
    /// The index of the listing.
    pub(super) index: u64,
    /// The digest of the listing.
    pub(super) tree: String,
    /// The digests of the files it has written, by path.
    pub(super) files: BTreeMap<PathBuf, String>,
    /// Whether files were replaced and the command has not succeeded since.
    pub(super) is_command_pending: bool,
    /// While the command is pending, the digests that the replaced files had before. Only such a file becomes a backup.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) working: BTreeMap<PathBuf, String>,
    /// Whether the listing is known to have had all keys.
    pub(super) was_whole: bool,
}

/// The state file, locked by this process.
pub(super) struct RecordFile {
    path: PathBuf,
    _lock: Lock,
}

impl RecordFile {
    /// Lock the file and read it. A file that is damaged, or about another key, counts as missing: the hook then
    /// compares what it renders with the files that exist. A pending command stays so for another key.
    ///
    /// # Errors
    ///
    /// [`StateError::Lock`] if the lock file cannot be opened, [`StateError::InUse`] if another process has the lock.
    pub(super) fn open(path: &Path, key: &str) -> Result<(Self, Record), StateError> {
        let lock = Lock::take(path)?;
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let mut record: Record = serde_json::from_str(&text).unwrap_or_default();
        if record.key != key {
            record = Record {
                key: String::from(key),
                is_command_pending: record.is_command_pending,
                working: record.working,
                ..Record::default()
            };
        }
        let file = Self {
            path: path.to_owned(),
            _lock: lock,
        };
        Ok((file, record))
    }

    /// Replace the file. Blocks until the new one is synced.
    ///
    /// # Errors
    ///
    /// The system's error if the new file cannot be written, synced or renamed.
    pub(super) fn save(&self, record: &Record) -> io::Result<()> {
        let mut text = serde_json::to_string(record)?;
        text.push('\n');
        replace_file(&self.path, &text).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_back_for_the_same_key() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a.rendered");
        let (file, mut record) = RecordFile::open(&path, "/a").expect("a new one");
        assert_eq!(record.index, 0);
        record.index = 7;
        record
            .files
            .insert(PathBuf::from("/x"), String::from("digest"));
        file.save(&record).expect("saved");
        assert!(matches!(
            RecordFile::open(&path, "/a"),
            Err(StateError::InUse(_))
        ));
        drop(file);
        assert_eq!(RecordFile::open(&path, "/a").expect("read").1, record);
        assert_eq!(RecordFile::open(&path, "/b").expect("read").1.index, 0);
        std::fs::write(&path, "{").expect("written");
        assert_eq!(RecordFile::open(&path, "/a").expect("read").1.index, 0);
    }
}
