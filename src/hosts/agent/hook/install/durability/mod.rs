//! Syncs the local file systems, so that the record of a step is never ahead of that step's effects.
//!
//! A command may write anywhere. `sync(2)` would also wait for the server of each network mount, so
//! `mounts` selects the local file systems, and each gets its own `syncfs(2)`.

mod mounts;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

use futures_util::future::join_all;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use tokio::sync::oneshot;
use tokio::time::timeout;

use oxetcd_base::util::mutex::lock;
use oxetcd_hookfile::schema::directory::PrintLine;

use self::mounts::FileSystem;
use crate::hook::output::WriteError;
use crate::hook::plan::state::StatePlan;

/// The directories in which packages and commands normally write.
const USUAL_DIRECTORIES: [&str; 5] = ["/", "/opt", "/srv", "/usr", "/var/lib"];

/// The longest wait for a file system that the hook is not known to use. A disk that looks local may
/// be a lost network volume, as with iSCSI.
const OTHER_DISK_TIMEOUT: Duration = Duration::from_secs(60);

/// The syncs that have exceeded that limit, by device. Nothing can cancel them.
type OverdueSyncs = BTreeMap<String, JoinHandle<()>>;
static OVERDUE: Mutex<OverdueSyncs> = Mutex::new(BTreeMap::new());

/// Waits until everything that was written to a local file system is on disk.
///
/// # Errors
///
/// The sync has failed for a usual directory, the hook's state or one of its files. Any other
/// failure is only a warning, so that an unrelated disk cannot block every change.
pub(crate) async fn sync_local(plan: Arc<StatePlan>, print: PrintLine) -> Result<(), WriteError> {
    let mut used = Vec::from(USUAL_DIRECTORIES.map(Path::new));
    used.push(&plan.state);
    used.extend(plan.hook.list_dests());

    let mounts = read_table("/proc/self/mountinfo")?;
    // A unit with `ProcSubset=pid` cannot read this table.
    let types = read_table("/proc/filesystems").unwrap_or_default();
    let local = mounts::select_local(&mounts, &types, &used);
    let results = join_all(local.iter().map(sync_in_thread)).await;

    for (file_system, result) in local.iter().zip(results) {
        let path = &file_system.mount_points[0];
        match result {
            Ok(()) => {}
            Err(error) if file_system.is_used => return Err(WriteError::new(path, error)),
            Err(error) => {
                let warning = format!(
                    "warning: cannot sync {}: {error}; a power cut may lose recent writes there, so check that disk",
                    path.display()
                );
                print(Some(&plan.name), &warning);
            }
        }
    }
    Ok(())
}

fn read_table(path: &str) -> Result<String, WriteError> {
    let bytes = fs::read(path).map_err(|error| WriteError::reading(Path::new(path), error))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn sync_in_thread(file_system: &FileSystem) -> io::Result<()> {
    let limit = if file_system.is_used {
        Duration::MAX
    } else if lock_overdue().contains_key(&file_system.device) {
        return Err(io::ErrorKind::TimedOut.into());
    } else {
        OTHER_DISK_TIMEOUT
    };

    // Avoid the runtime's pool, whose shutdown would wait for a stuck thread.
    let (sender, receiver) = oneshot::channel();
    let mount_points = file_system.mount_points.clone();
    let thread = thread::Builder::new().spawn(move || {
        let _ = sender.send(sync_through(&mount_points));
    })?;

    let Ok(received) = timeout(limit, receiver).await else {
        lock_overdue().insert(file_system.device.clone(), thread);
        return Err(io::ErrorKind::TimedOut.into());
    };
    received.map_err(io::Error::other)?
}

/// Returns the overdue syncs that are still running.
fn lock_overdue() -> MutexGuard<'static, OverdueSyncs> {
    let mut overdue = lock(&OVERDUE);
    overdue.retain(|_, thread| !thread.is_finished());
    overdue
}

/// Syncs a file system through the first of its mount points that is an accessible directory.
fn sync_through(mount_points: &[PathBuf]) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    for path in mount_points {
        match rustix::fs::open(path, flags, Mode::empty()) {
            Ok(directory) => return Ok(rustix::fs::syncfs(directory)?),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}
