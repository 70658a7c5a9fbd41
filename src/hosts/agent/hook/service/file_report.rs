//! The part of a host's report that only files record: its backups, and the hooks that do not run.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use oxetcd_fleet::report::{Items, Push};

use crate::backups::BackupStatus;
use crate::hook::status::{self, Statuses};

/// The seconds for which the daemon trusts the result: three runs of `etcd-report.timer`, with room for delays.
const TTL: u16 = 120;

#[derive(Debug, thiserror::Error)]
pub enum FileReportError {
    #[error("cannot read {}: {}", .0.display(), .1)]
    Hooks(PathBuf, io::Error),
    #[error("cannot read the status of the backups: {0}")]
    Backups(io::Error),
}

/// Reads the status of the backups, and of the stopped hooks in the state directory `state`.
///
/// # Errors
///
/// - [`FileReportError::Hooks`]: `state` exists, but cannot be listed.
/// - [`FileReportError::Backups`]: the record of the last backup cannot be read.
pub fn read(state: &Path) -> Result<Push, FileReportError> {
    let mut hooks = match status::read_all(state) {
        Ok(hooks) => hooks,
        Err(error) if error.kind() == ErrorKind::NotFound => Statuses::new(),
        Err(error) => return Err(FileReportError::Hooks(state.to_owned(), error)),
    };
    hooks.retain(|_, hook| hook.process.is_none());
    let backups = BackupStatus::read().map_err(FileReportError::Backups)?;

    let mut items = Items {
        backups: backups.iter().map(BackupStatus::to_item).collect(),
        ..status::to_items(&hooks)
    };
    items.bound();
    Ok(Push {
        source: "files".to_owned(),
        ttl: TTL,
        retired: Vec::new(),
        items,
    })
}
