//! Keeps a service from leaving its keys behind when its data directory changes.
//!
//! A new directory looks like a first start, so the service would found an empty cluster. Only a record outside the
//! directory can tell the two apart. A daemon that is started by hand has none, because a host may run many of those.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tracing::warn;

use oxetcd_replication::wal::DataDir;
use oxetcd_system::config::{MemberConfig, UNIT_DATA_DIR, has_snapshot, locate_data};
use oxetcd_system::host::Failure;
use oxetcd_system::host::atomic_file::{self, PRIVATE};

use super::inspection::find_stored_member;

/// The variable in which `etcd.service` names the file of the record.
const VARIABLE: &str = "OXETCD_DATA_DIR_RECORD";

const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The file with the path of the data directory that the service last ran with.
pub struct DirectoryRecord {
    file: PathBuf,
    recorded: Option<PathBuf>,
}

impl DirectoryRecord {
    /// Reads the record; returns none unless this process is the service.
    pub fn open() -> Option<Self> {
        let file = PathBuf::from(std::env::var_os(VARIABLE)?);
        let bytes = fs::read(&file).ok();
        let recorded = bytes.map(|bytes| PathBuf::from(OsString::from_vec(bytes)));
        Some(Self { file, recorded })
    }

    /// Checks that the configured directory continues the earlier one, or that the earlier one has nothing to lose.
    ///
    /// # Errors
    ///
    /// [`Failure::Directory`]: the start would leave a member's data behind.
    pub fn check(&self, config: &MemberConfig) -> Result<(), Failure> {
        let path = &config.data_dir;
        let earlier = match &self.recorded {
            Some(recorded) => recorded.clone(),
            // The service has run here before it kept a record.
            None if DataDir::is_used(path) => return Ok(()),
            None => locate_data(Path::new(UNIT_DATA_DIR), None).own,
        };
        let is_takeover = config.etcd_files.is_some() && !has_snapshot(path);
        if is_takeover || resolve(&earlier) == resolve(path) {
            return Ok(());
        }

        let Some(problem) = describe_loss(&earlier, path) else {
            return Ok(());
        };
        let (earlier, path) = (earlier.display(), path.display());
        Err(Failure::Directory(format!(
            "the data directory has changed from {earlier}, which holds the keys of this member, to {path}, which {problem}. \
             Nothing was changed. To keep the keys, set the earlier directory again, or move all its files to the new one. \
             To go on without them, move those files elsewhere"
        )))
    }

    /// Records the directory with which the service has started. Must be called on a tokio runtime.
    ///
    /// A full disk must not keep a member from serving, so a write that fails is repeated until it succeeds.
    pub fn save(self, path: &Path) {
        let path = resolve(path);
        if self.recorded.as_ref() == Some(&path) {
            return;
        }
        let Err(error) = self.write(&path) else {
            return;
        };

        warn!(file = %self.file.display(), %error, "data directory not recorded yet, retrying");
        tokio::spawn(async move {
            while self.write(&path).is_err() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        });
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        atomic_file::write(&self.file, path.as_os_str().as_bytes(), PRIVATE).map(drop)
    }
}

/// Says how the directory `next` falls short of the `earlier` one. Returns none if no data would be left behind.
fn describe_loss(earlier: &Path, next: &Path) -> Option<&'static str> {
    // Damaged data may hold keys too.
    let left = find_stored_member(earlier).transpose()?.ok();

    match (left, find_stored_member(next)) {
        (_, Ok(None)) => Some("has none"),
        (_, Err(_)) => Some("cannot be read"),
        (_, Ok(Some(found))) if found.is_fresh_restore => None,
        (Some(left), Ok(Some(found))) if found.id == left.id => {
            (found.last_index < left.last_index).then_some("holds an older copy")
        }
        (_, Ok(Some(_))) => Some("holds other data"),
    }
}

/// Follows symbolic links, so that another name for the same directory is no change, and a changed link is one.
fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}
