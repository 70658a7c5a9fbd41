//! The file in which a host records its part in a takeover: one line of JSON.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use oxetcd_replication::wal::RealDisk;
use oxetcd_replication::wal::data_dir::notes::{
    TAKEOVER_FILE, TAKEOVER_FILE_RETIRED, save_takeover,
};
use oxetcd_system::host::Failure;

use super::election::State;
use crate::folders::rename;

/// The number of this format.
const FORMAT: u32 = 1;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    format: u32,
    pub(super) state: State,
    /// The checksum of etcd's log when it was last read.
    pub(super) checksum: u32,
}

impl Record {
    pub(super) fn new(state: State, checksum: u32) -> Self {
        Self {
            format: FORMAT,
            state,
            checksum,
        }
    }

    /// Reads the file of a data directory; none if there is none.
    pub(super) fn load(directory: &Path) -> Result<Option<Self>, Failure> {
        // There is none also if the directory cannot be used, which opening it explains.
        let Some(path) = list_files(directory).next() else {
            return Ok(None);
        };
        let failed = |why: &dyn std::fmt::Display| {
            Failure::Directory(format!(
                "cannot read {}: {why}. If this member has served clients since the switch from etcd, remove that file",
                path.display()
            ))
        };
        let json = std::fs::read(&path).map_err(|error| failed(&error))?;
        let record: Self = serde_json::from_slice(&json).map_err(|error| failed(&error))?;
        if record.format != FORMAT {
            return Err(failed(&"a later release has written it"));
        }
        Ok(Some(record))
    }

    /// Replaces the file durably.
    pub(super) fn save(&self, directory: &Path) -> Result<(), Failure> {
        let json = serde_json::to_string(self).map_err(|error| error.to_string())? + "\n";
        Ok(save_takeover(&RealDisk::new(directory), json.as_bytes())?)
    }

    pub(super) fn remove(directory: &Path) -> Result<(), Failure> {
        for path in list_files(directory).rev() {
            let removed = std::fs::remove_file(&path);
            removed.map_err(|error| format!("cannot remove {}: {error}", path.display()))?;
        }
        Ok(())
    }
}

/// Gives the record a name that 0.9.0 does not know. With a record, that release would read the guard as etcd's folder `snap`,
/// fail, and advise deleting `member`.
pub(in crate::bootstrap) fn retire_record(directory: &Path) -> io::Result<()> {
    let path = directory.join(TAKEOVER_FILE);
    if !path.exists() {
        return Ok(());
    }
    rename(&path, &directory.join(TAKEOVER_FILE_RETIRED))
}

/// Lists the records in a data directory, the newest first.
fn list_files(directory: &Path) -> impl DoubleEndedIterator<Item = PathBuf> {
    let paths = [TAKEOVER_FILE, TAKEOVER_FILE_RETIRED].map(|name| directory.join(name));
    paths.into_iter().filter(|path| path.exists())
}

#[cfg(test)]
mod tests {
    use oxetcd_store::HistoryLimits;

    use super::super::election::Phase;
    use super::*;
    use crate::upstream::etcd_data::Directory;

    #[test]
    fn format_1_is_read_and_written() {
        let recorded = Path::new(oxetcd_testing::REPOSITORY).join("tests/data/old_etcd/3.5");
        let record = Record::load(&recorded).expect("valid").expect("a record");
        assert_eq!(record.state.phase, Phase::Serving);
        // The hashes must stay the same in later releases.
        let etcd = Directory::open(&recorded, &recorded.join("member/wal"));
        let content =
            etcd.expect("not in use")
                .expect("a log")
                .read(HistoryLimits::default(), None, 1);
        assert_eq!(record.state.data, content.expect("intact").summary);
        let directory = tempfile::tempdir().expect("a directory");
        record.save(directory.path()).expect("saved");
        let read = |directory: &Path| std::fs::read(directory.join(TAKEOVER_FILE)).expect("a file");
        assert_eq!(read(directory.path()), read(&recorded));
    }
}
