//! Syncs the local file systems, so that the record of a step is never ahead of that step's effects.
//!
//! A command may write anywhere. `sync(2)` would also wait for the server of each network mount, so
//! `mounts` selects the local file systems, and each gets its own `syncfs(2)`.
//!
//! Linux reports a failed write once to each descriptor that was open at the time. A descriptor that is
//! opened later gets the error only if nobody has seen it, however old it is. So a step begins with a
//! sync that clears the old errors, and ends with one through the same descriptor.
//!
//! `descriptors` keeps those descriptors, and closes them while the host stops a unit. `failures` has
//! the errors that any hook has seen, so they count even for a step whose descriptor was closed.

mod descriptors;
mod failures;
mod mounts;

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use futures_util::future::join_all;
use rustix::fs::{Mode, OFlags, syncfs};
use rustix::io::Errno;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use oxetcd_base::util::mutex::lock;
use oxetcd_hookfile::schema::directory::PrintLine;

use self::descriptors::KeptDisk;
pub(crate) use self::descriptors::allow_unmounts;
use self::mounts::FileSystem;
use crate::hook::output::WriteError;
use crate::hook::plan::state::StatePlan;

const MOUNT_TABLE: &str = "/proc/self/mountinfo";

/// The directories that a running host cannot unmount.
const PERMANENT_DIRECTORIES: [&str; 2] = ["/", "/usr"];

/// The other directories in which packages and commands normally write.
const USUAL_DIRECTORIES: [&str; 3] = ["/opt", "/srv", "/var/lib"];

/// The longest wait for a sync whose failure is only a warning. A disk that looks local may be a lost
/// network volume, as with iSCSI.
const OPTIONAL_SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// The syncs that have exceeded that limit, by device. Nothing can cancel them.
type OverdueSyncs = BTreeMap<String, JoinHandle<()>>;
static OVERDUE: Mutex<OverdueSyncs> = Mutex::new(BTreeMap::new());

/// The writes of one step, from [`Self::begin`] to [`Self::sync`].
pub(crate) struct StepWrites {
    /// The open file systems, by device.
    kept: BTreeMap<String, Arc<KeptDisk>>,
    /// The devices whose sync has succeeded right before the step.
    sound: BTreeSet<String>,
    /// The devices that were read-only before the step, so that it cannot have written to them.
    read_only: BTreeSet<String>,
    began: Instant,
}

/// An open file system, and the result of its sync, if it had one.
struct Synced {
    mount_point: PathBuf,
    descriptor: OwnedFd,
    result: io::Result<()>,
}

/// The work that a thread does on a file system.
enum Task {
    /// Opens it without a sync.
    Open,
    /// Syncs it, through `kept` if a step has kept it open. Fails too if any sync has failed after `since`.
    Sync {
        since: Option<Instant>,
        kept: Option<OwnedFd>,
    },
}

impl StepWrites {
    /// Syncs the writes of others, whose errors are only warnings, and opens the file systems.
    ///
    /// A step that `is_continued` carries on earlier work, as a repetition or a rollback does. It begins
    /// without a sync, because an unseen error may be its own, and a rollback must not wait for disks.
    pub(crate) async fn begin(is_continued: bool, plan: Arc<StatePlan>, print: PrintLine) -> Self {
        // Leave any obstacle to the sync after the step, which meets it again if it lasts.
        let local = list_local(&plan).await.unwrap_or_default();
        let syncs = local.iter().map(|disk| {
            let task = if is_continued {
                Task::Open
            } else {
                Task::Sync {
                    since: None,
                    kept: None,
                }
            };
            run_in_thread(disk, task, false)
        });
        let results = join_all(syncs).await;

        let mut writes = Self {
            kept: BTreeMap::new(),
            sound: BTreeSet::new(),
            read_only: failures::list_read_only(),
            began: Instant::now(),
        };
        for (disk, result) in local.iter().zip(results) {
            let Ok(Some(synced)) = result else {
                continue;
            };

            if let Err(error) = synced.result {
                let warning = format!(
                    "warning: an earlier write to {} has failed: {error}; check that disk",
                    synced.mount_point.display()
                );
                print(Some(&plan.name), &warning);
            } else if !is_continued {
                writes.sound.insert(disk.device.clone());
            }
            let kept = KeptDisk::new(disk, synced.descriptor);
            writes.kept.insert(disk.device.clone(), kept);
        }
        writes
    }

    /// Waits until everything that was written to a local file system is on disk.
    ///
    /// # Errors
    ///
    /// A write was lost on a disk that was sound before the step, or the sync has failed for a usual
    /// directory, the hook's state or one of its files. Any other failure is only a warning, so that a
    /// broken disk that the hook does not use cannot block every change.
    pub(crate) async fn sync(
        self,
        plan: Arc<StatePlan>,
        print: PrintLine,
    ) -> Result<(), WriteError> {
        // List the file systems again, because the step may have added a mount or a link.
        let local = list_local(&plan).await?;
        let syncs = local.iter().map(|disk| {
            let task = Task::Sync {
                since: Some(self.began),
                kept: self.kept.get(&disk.device).and_then(|kept| kept.take()),
            };
            async move {
                let synced = run_in_thread(disk, task, disk.is_used).await?;
                synced.map_or(Ok(()), |synced| synced.result)
            }
        });
        let results = join_all(syncs).await;

        for (disk, result) in local.iter().zip(results) {
            let path = &disk.mount_points[0];
            let Err(error) = result else {
                continue;
            };

            let kind = error.kind();
            if kind == io::ErrorKind::ReadOnlyFilesystem && self.read_only.contains(&disk.device) {
                continue;
            }
            let is_loss = kind != io::ErrorKind::TimedOut && self.sound.contains(&disk.device);
            if disk.is_used || is_loss {
                return Err(WriteError::new(path, error));
            }

            let warning = format!(
                "warning: cannot sync {}: {error}; a power cut may lose recent writes there, so check that disk",
                path.display()
            );
            print(Some(&plan.name), &warning);
        }
        Ok(())
    }
}

async fn list_local(plan: &StatePlan) -> Result<Vec<FileSystem>, WriteError> {
    let mut permanent = Vec::from(PERMANENT_DIRECTORIES.map(PathBuf::from));
    permanent.push(plan.state.clone());
    let mut used = Vec::from(USUAL_DIRECTORIES.map(PathBuf::from));
    used.extend(plan.hook.list_dests().map(Path::to_owned));

    let mounts = read_table(MOUNT_TABLE)?;
    // A unit with `ProcSubset=pid` cannot read this table.
    let types = read_table("/proc/filesystems").unwrap_or_default();

    // Use a thread, because reading a link may wait for a disk.
    let read_link = |path: &Path| fs::read_link(path).ok();
    let selecting =
        spawn_blocking(move || mounts::select_local(&mounts, &types, &permanent, &used, read_link));
    let selected = selecting.await.map_err(io::Error::other);
    selected.map_err(|error| WriteError::reading(Path::new(MOUNT_TABLE), error))
}

fn read_table(path: &str) -> Result<String, WriteError> {
    let bytes = fs::read(path).map_err(|error| WriteError::reading(Path::new(path), error))?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

/// Runs `task` for a file system. Returns `None` if no mount point of it is an accessible directory.
async fn run_in_thread(
    file_system: &FileSystem,
    task: Task,
    is_required: bool,
) -> io::Result<Option<Synced>> {
    let limit = if is_required {
        Duration::MAX
    } else if lock_overdue().contains_key(&file_system.device) {
        return Err(io::ErrorKind::TimedOut.into());
    } else {
        OPTIONAL_SYNC_TIMEOUT
    };

    // Avoid the runtime's pool, whose shutdown would wait for a stuck thread.
    let (sender, receiver) = oneshot::channel();
    let disk = file_system.clone();
    let thread = thread::Builder::new().spawn(move || {
        let _ = sender.send(run(&disk, task));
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

fn run(disk: &FileSystem, task: Task) -> io::Result<Option<Synced>> {
    let needs_sync = !matches!(task, Task::Open);
    let (since, kept) = match task {
        Task::Open => (None, None),
        Task::Sync { since, kept } => (since, kept),
    };
    let opened = match kept {
        Some(descriptor) => Some((&disk.mount_points[0], descriptor)),
        None => open_first(&disk.mount_points)?,
    };
    let Some((mount_point, descriptor)) = opened else {
        return Ok(None);
    };

    let result = if needs_sync {
        failures::share(&disk.device, since, || syncfs(&descriptor))
    } else {
        Ok(())
    };
    Ok(Some(Synced {
        mount_point: mount_point.clone(),
        descriptor,
        result,
    }))
}

/// Opens the first of `mount_points` that is an accessible directory.
fn open_first(mount_points: &[PathBuf]) -> io::Result<Option<(&PathBuf, OwnedFd)>> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    for path in mount_points {
        match rustix::fs::open(path, flags, Mode::empty()) {
            Ok(directory) => return Ok(Some((path, directory))),
            Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(None)
}
