//! The disk space that rotated backups leave to the member of this host.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use oxetcd_agent::backups::find_member_directory;
use oxetcd_base::util::size::format_bytes;
use oxetcd_system::host::process::disk_space;

/// The space for the member's next segments of its log.
const LOG_BYTES: u64 = 64 << 20;

/// The number of snapshots for which a member needs free space. A snapshot has the size of a backup.
const SNAPSHOTS: u64 = 3;

/// A directory of backups that shares its file system with a member's data.
pub(super) struct Headroom {
    directory: PathBuf,
}

impl Headroom {
    /// Returns `None` if the backups in `directory` take no space from a member.
    pub(super) fn find(directory: &Path) -> Option<Self> {
        let data = find_member_directory()?.metadata().ok()?;
        let is_shared = directory.metadata().ok()?.dev() == data.dev();
        is_shared.then(|| Self {
            directory: directory.to_owned(),
        })
    }

    /// Checks that the member can still write a snapshot if a backup grows by `next_bytes` to `total_bytes`.
    ///
    /// This asks for less than [`Headroom::is_short`], because older backups make room only for a complete new one.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::StorageFull`]: it cannot.
    pub(super) fn check_download(&self, next_bytes: u64, total_bytes: u64) -> io::Result<()> {
        if !self.lacks(next_bytes + total_bytes) {
            return Ok(());
        }
        let reason = format!(
            "the member of this host needs the remaining space for its snapshots and {} for its log; free some space, or \
             keep the backups on another disk",
            format_bytes(LOG_BYTES)
        );
        Err(io::Error::new(ErrorKind::StorageFull, reason))
    }

    /// Returns whether the next backup of this size would take space that the member's snapshots need.
    pub(super) fn is_short(&self, backup_bytes: u64) -> bool {
        self.lacks((SNAPSHOTS + 1) * backup_bytes)
    }

    fn lacks(&self, bytes: u64) -> bool {
        disk_space(&self.directory).is_some_and(|space| space.free < LOG_BYTES + bytes)
    }
}
