//! Files of the data directory whose content is opaque here; each is read and replaced as a whole.

use crate::wal::disk::real_disk::RealDisk;
use crate::wal::disk::replace::replace;
use crate::wal::disk::{Disk, read_file, remove_if_there};
use crate::wal::error::StorageError;

/// The longest content, in bytes; the rest of a longer one is not read.
const BYTES_MAX: usize = 1 << 20;

/// A small state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// The members of the cluster, while this host is a standby.
    Standby,
    /// The members of the cluster, while this host is one: where a member finds the others if its log is damaged.
    Members,
    /// Exists after `-force` or `-force-new-cluster` until a start without it: left in a configuration, the option acts once.
    Forced,
}

/// All files, and the names under which they are written.
pub(crate) const NOTE_FILES: [&str; 14] = [
    "standby",
    "standby.tmp",
    "members",
    "members.tmp",
    "forced",
    "forced.tmp",
    ENROLMENT_FILE,
    ENROLMENT_FILE_NEXT,
    STATUSES_FILE,
    STATUSES_FILE_NEXT,
    INITIAL_CLUSTER_FILE,
    INITIAL_CLUSTER_FILE_NEXT,
    SECRETS_FILE,
    SECRETS_FILE_NEXT,
];

/// The secrets that a member was sent and those that were dropped, and the name under which they are written.
const SECRETS_FILE: &str = "secrets";
const SECRETS_FILE_NEXT: &str = "secrets.tmp";

impl RealDisk {
    /// Reads the record of the secrets; none if there is none.
    pub fn load_secrets(&self) -> Result<Option<Vec<u8>>, StorageError> {
        read_file(self, SECRETS_FILE, BYTES_MAX).map_err(StorageError::io(
            self,
            "read",
            SECRETS_FILE,
        ))
    }

    /// Replaces that record durably.
    pub fn save_secrets(&self, bytes: &[u8]) -> Result<(), StorageError> {
        let replaced = replace(self, SECRETS_FILE, SECRETS_FILE_NEXT, bytes);
        replaced.map_err(StorageError::io(self, "write", SECRETS_FILE))
    }
}

/// The state of a host in a restore on several hosts, and the name under which it is written.
pub const INITIAL_CLUSTER_FILE: &str = "initial-cluster";
const INITIAL_CLUSTER_FILE_NEXT: &str = "initial-cluster.tmp";

/// Replaces that state durably.
pub fn save_initial_cluster<D: Disk>(disk: &D, bytes: &[u8]) -> Result<(), StorageError> {
    let replaced = replace(disk, INITIAL_CLUSTER_FILE, INITIAL_CLUSTER_FILE_NEXT, bytes);
    replaced.map_err(StorageError::io(disk, "write", INITIAL_CLUSTER_FILE))
}

/// The key and the CAs of an enrolled worker, and the name under which they are written.
pub const ENROLMENT_FILE: &str = "enrolment";
const ENROLMENT_FILE_NEXT: &str = "enrolment.tmp";

/// Reads the record of a worker's enrolment; none if there is none.
pub fn load_enrolment<D: Disk>(disk: &D) -> Result<Option<Vec<u8>>, StorageError> {
    read_file(disk, ENROLMENT_FILE, BYTES_MAX).map_err(StorageError::io(
        disk,
        "read",
        ENROLMENT_FILE,
    ))
}

/// Replaces that record durably.
pub fn save_enrolment<D: Disk>(disk: &D, bytes: &[u8]) -> Result<(), StorageError> {
    let replaced = replace(disk, ENROLMENT_FILE, ENROLMENT_FILE_NEXT, bytes);
    replaced.map_err(StorageError::io(disk, "write", ENROLMENT_FILE))
}

/// The last statuses of a member's host, and the name under which they are written.
const STATUSES_FILE: &str = "statuses";
const STATUSES_FILE_NEXT: &str = "statuses.tmp";

/// Reads the last statuses; none if there are none.
pub fn load_statuses<D: Disk>(disk: &D) -> Result<Option<Vec<u8>>, StorageError> {
    read_file(disk, STATUSES_FILE, BYTES_MAX).map_err(StorageError::io(disk, "read", STATUSES_FILE))
}

/// Replaces them durably.
pub fn save_statuses<D: Disk>(disk: &D, bytes: &[u8]) -> Result<(), StorageError> {
    let replaced = replace(disk, STATUSES_FILE, STATUSES_FILE_NEXT, bytes);
    replaced.map_err(StorageError::io(disk, "write", STATUSES_FILE))
}

/// The record of a takeover from etcd, and the name under which it is written. It outlasts the member.
pub const TAKEOVER_FILE: &str = "takeover";
pub(super) const TAKEOVER_FILE_NEXT: &str = "takeover.tmp";

/// The name of that record once a guard has taken the place of etcd's files.
pub const TAKEOVER_FILE_RETIRED: &str = "takeover.retired";

/// Replaces the record of a takeover durably.
pub fn save_takeover<D: Disk>(disk: &D, bytes: &[u8]) -> Result<(), StorageError> {
    let replaced = replace(disk, TAKEOVER_FILE, TAKEOVER_FILE_NEXT, bytes);
    replaced.map_err(StorageError::io(disk, "write", TAKEOVER_FILE))
}

impl Note {
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Standby => (NOTE_FILES[0], NOTE_FILES[1]),
            Self::Members => (NOTE_FILES[2], NOTE_FILES[3]),
            Self::Forced => (NOTE_FILES[4], NOTE_FILES[5]),
        }
    }

    /// The content of the file; none if there is none.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn load<D: Disk>(self, disk: &D) -> Result<Option<Vec<u8>>, StorageError> {
        let (name, _) = self.names();
        read_file(disk, name, BYTES_MAX).map_err(StorageError::io(disk, "read", name))
    }

    /// Replace the file durably.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn save<D: Disk>(self, disk: &D, bytes: &[u8]) -> Result<(), StorageError> {
        let (name, next) = self.names();
        replace(disk, name, next, bytes).map_err(StorageError::io(disk, "write", name))
    }

    /// Remove the file if it exists.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]: the disk failed.
    pub fn remove<D: Disk>(self, disk: &D) -> Result<(), StorageError> {
        let (name, _) = self.names();
        remove_if_there(disk, name)
            .and_then(|()| disk.sync_folder(""))
            .map_err(StorageError::io(disk, "remove", name))
    }
}

#[cfg(test)]
mod tests {
    use super::NOTE_FILES;

    #[test]
    fn a_purge_removes_each_file() {
        let script = include_str!("../../../../../packaging/debian/postrm");
        let line = script.lines().find(|line| line.contains("in lock member"));
        let names = Vec::from_iter(line.expect("the list of files").split([' ', ';']));
        for file in NOTE_FILES {
            assert!(names.contains(&file.trim_end_matches(".tmp")), "{file}");
        }
    }
}
