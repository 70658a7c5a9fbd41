//! Keeps file systems open during a step, except while the host stops a unit.
//!
//! An open descriptor makes a mount busy, and the stop of a mount unit or of a service may unmount a
//! disk. All hooks of a host run in one process, so a stop closes the descriptors of all of them.

use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::join_all;

use oxetcd_base::util::mutex::lock;

use super::mounts::FileSystem;
use super::{Task, run_in_thread};

static REGISTRY: Mutex<Registry> = Mutex::new(Registry {
    disks: Vec::new(),
    stops: 0,
});

struct Registry {
    /// The disks that a stop closes.
    disks: Vec<Weak<KeptDisk>>,
    /// The number of stops that are running.
    stops: usize,
}

/// A file system that a step keeps open.
pub(super) struct KeptDisk {
    disk: FileSystem,
    /// The device that the descriptor has, which on btrfs is not that of the mount table.
    device: Option<u64>,
    descriptor: Mutex<Option<OwnedFd>>,
}

/// A running stop, during which only the permanent file systems are open.
struct Stop;

/// Awaits `stop`, during which units can unmount any disk but the permanent ones.
pub(crate) async fn allow_unmounts<T>(stop: impl Future<Output = T>) -> T {
    let running = Stop::begin();
    let disks = list_disks();
    Box::pin(join_all(disks.iter().map(|kept| kept.close()))).await;
    drop(disks);

    let result = stop.await;
    drop(running);

    let disks = list_disks();
    Box::pin(join_all(disks.iter().map(|kept| kept.reopen()))).await;
    result
}

impl KeptDisk {
    pub(super) fn new(disk: &FileSystem, descriptor: OwnedFd) -> Arc<Self> {
        let kept = Arc::new(Self {
            disk: disk.clone(),
            device: find_device(&descriptor),
            descriptor: Mutex::new(None),
        });
        if !disk.is_permanent {
            let mut registry = lock(&REGISTRY);
            registry.disks.retain(|other| other.strong_count() > 0);
            registry.disks.push(Arc::downgrade(&kept));
        }

        kept.keep(descriptor);
        kept
    }

    pub(super) fn take(&self) -> Option<OwnedFd> {
        lock(&self.descriptor).take()
    }

    /// Keeps `descriptor` open, unless a stop is running or another file system has taken the mount point.
    fn keep(&self, descriptor: OwnedFd) {
        let is_same = find_device(&descriptor) == self.device;
        let registry = lock(&REGISTRY);
        if is_same && (self.disk.is_permanent || registry.stops == 0) {
            lock(&self.descriptor).get_or_insert(descriptor);
        }
    }

    /// Closes the descriptor after a last sync, whose error `failures` keeps for the step.
    async fn close(&self) {
        if let Some(descriptor) = self.take() {
            let _ = run_in_thread(
                &self.disk,
                Task::Sync {
                    since: None,
                    kept: Some(descriptor),
                },
                false,
            )
            .await;
        }
    }

    async fn reopen(&self) {
        if let Ok(Some(opened)) = run_in_thread(&self.disk, Task::Open, false).await {
            self.keep(opened.descriptor);
        }
    }
}

impl Stop {
    fn begin() -> Self {
        lock(&REGISTRY).stops += 1;
        Self
    }
}

impl Drop for Stop {
    fn drop(&mut self) {
        lock(&REGISTRY).stops -= 1;
    }
}

fn list_disks() -> Vec<Arc<KeptDisk>> {
    lock(&REGISTRY)
        .disks
        .iter()
        .filter_map(Weak::upgrade)
        .collect()
}

fn find_device(descriptor: &OwnedFd) -> Option<u64> {
    Some(rustix::fs::fstat(descriptor).ok()?.st_dev)
}
