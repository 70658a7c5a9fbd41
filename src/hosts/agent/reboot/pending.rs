//! The file that records a pending reboot, so that the host knows after booting that it must
//! release the reboot lock. The file is written before the lock is taken, and removed after the
//! lock is released.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use serde::{Deserialize, Serialize};

use oxetcd_base::util::file_lock::FileLock;
use oxetcd_system::host::atomic_file;

use super::RebootError;
use crate::saved_file;

const DIRECTORY: &str = "/var/lib/etcd-reboot";

/// The file that records a pending reboot. At boot, `etcd-reboot-finish.service` starts only if
/// this file exists.
const FILE: &str = "/var/lib/etcd-reboot/pending";

const FORMAT: u32 = 1;

/// The on-disk record of an unfinished reboot. While it exists, this host may hold the reboot lock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Pending {
    #[serde(deserialize_with = "saved_file::check_format::<_, FORMAT>")]
    format: u32,
    /// The boot id at the time when the reboot was requested.
    pub(super) boot: String,
    /// Whether systemd may have been told to reboot. This flag is set just before the call to
    /// systemd, and is reverted if the call fails.
    pub(super) is_committed: bool,
    /// The machine id under which this host takes the reboot lock.
    pub(super) id: String,
    pub(super) name: String,
    pub(super) has_daemon: bool,
    /// The keys that the host announced before its drain.
    pub(super) services: Vec<String>,
}

impl Pending {
    pub(super) fn new(boot: &str, id: &str, name: &str, has_daemon: bool) -> Self {
        Self {
            format: FORMAT,
            boot: boot.to_owned(),
            is_committed: false,
            id: id.to_owned(),
            name: name.to_owned(),
            has_daemon,
            services: Vec::new(),
        }
    }

    /// Returns whether the reboot can still be called off during this boot.
    pub(super) fn is_revocable(&self, boot: &str) -> bool {
        self.boot == boot && !self.is_committed
    }
}

/// An exclusive file lock on the record of the pending reboot. The kernel releases it if the process dies.
pub(super) struct PendingFile {
    _lock: FileLock,
}

impl PendingFile {
    /// Takes an exclusive lock on the directory of the pending-reboot file. Returns `None` if
    /// another process holds that lock.
    pub(super) fn try_open() -> Result<Option<Self>, RebootError> {
        let failed = |error| RebootError::Local(format!("cannot lock {DIRECTORY}: {error}"));

        // Set mode 0700 even if the directory already exists. Any user who can open the directory
        // could take the lock, and so block reboots.
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(DIRECTORY)
            .and_then(|()| fs::set_permissions(DIRECTORY, fs::Permissions::from_mode(0o700)))
            .and_then(|()| atomic_file::sync_directory_of(Path::new(DIRECTORY)))
            .map_err(failed)?;

        File::open(DIRECTORY)
            .and_then(Self::try_lock)
            .map_err(failed)
    }

    fn try_lock(directory: File) -> io::Result<Option<Self>> {
        match directory.try_lock() {
            Ok(()) => Ok(Some(Self {
                _lock: FileLock::new(directory),
            })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    pub(super) fn read(&self) -> Result<Option<Pending>, RebootError> {
        let remedy = "remove it, and run etcdctl reboot --release";
        saved_file::read(Path::new(FILE), remedy)
            .map_err(|error| RebootError::Local(format!("cannot read {FILE}: {error}")))
    }

    pub(super) fn write(&self, pending: &Pending) -> Result<(), RebootError> {
        saved_file::write(Path::new(FILE), pending)
            .map_err(|error| RebootError::Local(format!("cannot write {FILE}: {error}")))
    }

    pub(super) fn remove(&self) -> Result<(), RebootError> {
        atomic_file::remove_if_exists(Path::new(FILE))
            .map_err(|error| RebootError::Local(format!("cannot remove {FILE}: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reboot usually follows an upgrade, so a later release must read this.
    const FORMAT_1: &str = r#"{"format":1,"boot":"b","isCommitted":false,"id":"i","name":"w1","hasDaemon":true,"services":["/web"]}"#;

    #[test]
    fn the_lock_ends_although_a_child_has_its_descriptor() {
        let directory = tempfile::tempdir().expect("a directory");
        let open = || File::open(directory.path()).expect("readable");
        let file = open();
        let _inherited = file.try_clone().expect("a descriptor");

        let first = PendingFile::try_lock(file).expect("no error");
        assert!(PendingFile::try_lock(open()).expect("no error").is_none());
        drop(first);
        assert!(PendingFile::try_lock(open()).expect("no error").is_some());
    }

    #[test]
    fn format_1_is_read_and_an_unknown_one_refused() {
        let pending = serde_json::from_slice::<Pending>(FORMAT_1.as_bytes()).expect("valid");
        let services = vec![String::from("/web")];
        assert_eq!(
            pending,
            Pending {
                services,
                ..Pending::new("b", "i", "w1", true)
            }
        );
        assert!(pending.is_revocable("b") && !pending.is_revocable("c"));
        assert!(
            serde_json::from_slice::<Pending>(FORMAT_1.replace(":1,", ":2,").as_bytes()).is_err()
        );
    }
}
