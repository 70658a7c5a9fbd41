//! The timestamped backups in a directory, and the removal of old ones.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::DateTime;

use oxetcd_lifecycle::backup::read_member_ids;

/// The name of a backup in a directory, as a format for the time in UTC.
const NAME: &str = "etcd-%Y%m%dT%H%M%SZ.snap";

/// Returns the path for a backup made now, after waiting for a second that has none.
pub(super) async fn choose_name(directory: &Path) -> PathBuf {
    loop {
        let path = directory.join(Timestamp::now().strftime(NAME).to_string());
        if path.symlink_metadata().is_err() {
            return path;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// The effects of a rotation besides keeping the wanted number of backups.
pub(super) struct Rotation {
    /// The number of backups of other clusters, which all stay: after a loss, they are the only ones with the keys.
    pub(super) foreign: usize,
    /// The number of further backups that were removed to make room.
    pub(super) displaced: usize,
}

/// Removes the oldest backups of the cluster that made `latest`, until at most `keep` are left and `needs_room` is false.
/// `latest` always stays.
///
/// A backup does not name its cluster, but a new or restored cluster never has the id of an earlier member. So backups
/// belong together if they share a member, directly or through the backups between them.
pub(super) fn remove_old(
    directory: &Path,
    keep: u64,
    latest: &Path,
    needs_room: impl Fn() -> bool,
) -> io::Result<Rotation> {
    let mut members = BTreeSet::from_iter(read_member_ids(latest)?.unwrap_or_default());
    let (mut older, mut foreign) = (Vec::new(), 0);

    // Count `latest` as the newest whatever its time, because the clock of the host may have been wrong.
    for path in list_newest_first(directory)? {
        if path == latest {
            continue;
        }

        let is_own = match read_member_ids(&path) {
            Ok(Some(ids)) if ids.iter().any(|id| members.contains(id)) => {
                members.extend(ids);
                true
            }
            // Nothing can be restored from a file that is no backup.
            Ok(None) => true,
            Ok(Some(_)) | Err(_) => false,
        };
        if !is_own {
            foreign += 1;
        } else if (older.len() as u64) + 1 < keep {
            older.push(path);
        } else {
            fs::remove_file(path)?;
        }
    }

    let mut displaced = 0;
    while needs_room()
        && let Some(oldest) = older.pop()
    {
        fs::remove_file(oldest)?;
        displaced += 1;

        // Some file systems count the space as free only once the removal is durable.
        fs::File::open(directory)?.sync_all()?;
    }
    Ok(Rotation { foreign, displaced })
}

/// Lists the files with generated names.
fn list_newest_first(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if is_generated_name(name.to_str().unwrap_or_default()) && entry.file_type()?.is_file() {
            backups.push((entry.metadata()?.modified()?, entry.path()));
        }
    }

    backups.sort();
    Ok(backups.into_iter().rev().map(|(_, path)| path).collect())
}

fn is_generated_name(name: &str) -> bool {
    DateTime::strptime(NAME, name).is_ok_and(|time| time.strftime(NAME).to_string() == name)
}
