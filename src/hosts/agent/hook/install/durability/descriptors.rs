//! Keeps file systems open during a step, without getting in the way of their mount units.
//!
//! An open descriptor makes a mount busy. All hooks of a host run in one process, so a hook that
//! stops a mount first closes the descriptors of all of them. Any other unit may unmount a disk too, as
//! with `ExecStopPost=`, so a turn's descriptors are closed during each stop, and opened again after it.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use oxetcd_base::util::mutex::lock;

use super::{SyncedStep, open_first};
use crate::systemd::UnitState;

static REGISTRY: Mutex<Registry> = Mutex::new(Registry {
    kept: Vec::new(),
    unmounts: Vec::new(),
});

struct Registry {
    kept: Vec<Weak<KeptDirectory>>,
    /// The mount points of each running call that may unmount something.
    unmounts: Vec<Weak<Vec<PathBuf>>>,
}

/// A mount point that stays open until it is taken, dropped or about to be unmounted.
pub(super) struct KeptDirectory {
    path: PathBuf,
    device: u64,
    /// Whether each stop of a unit closes it. Nothing can unmount the root.
    yields_to_units: bool,
    descriptor: Mutex<Option<OwnedFd>>,
}

/// A guard during whose life no hook keeps certain mounts open.
pub(crate) struct UnmountGuard {
    _mount_points: Arc<Vec<PathBuf>>,
    closed: Vec<Weak<KeptDirectory>>,
}

impl KeptDirectory {
    /// Keeps `descriptor` open, unless a hook is unmounting `path`.
    pub(super) fn keep(path: &Path, descriptor: OwnedFd, step: SyncedStep) -> Option<Arc<Self>> {
        let mut registry = lock(&REGISTRY);
        let mut unmounts = registry.unmounts.iter().filter_map(Weak::upgrade);
        if unmounts.any(|mount_points| is_below_any(path, &mount_points)) {
            return None;
        }

        let kept = Arc::new(Self {
            path: path.to_owned(),
            device: find_device(&descriptor)?,
            yields_to_units: step.is_turn && path != Path::new("/"),
            descriptor: Mutex::new(Some(descriptor)),
        });
        registry.kept.retain(|other| other.strong_count() > 0);
        registry.kept.push(Arc::downgrade(&kept));
        Some(kept)
    }

    pub(super) fn take(&self) -> Option<OwnedFd> {
        lock(&self.descriptor).take()
    }

    /// Opens the mount point again, if it still has the same file system.
    fn reopen(&self) {
        if let Ok(Some((_, descriptor))) = open_first(std::slice::from_ref(&self.path))
            && find_device(&descriptor) == Some(self.device)
        {
            *lock(&self.descriptor) = Some(descriptor);
        }
    }
}

impl UnmountGuard {
    /// Frees the mounts that systemd unmounts when it stops or restarts `units`.
    pub(crate) async fn for_units(units: impl IntoIterator<Item = &UnitState>) -> Self {
        let mut mount_points = Vec::new();
        for unit in units {
            mount_points.push(PathBuf::from(&unit.mount_point));
            for name in unit.parts.union(&unit.dependents) {
                if name.ends_with(".mount")
                    && let Some(mount) = Box::pin(UnitState::query(name)).await
                {
                    mount_points.push(PathBuf::from(mount.mount_point));
                }
            }
        }

        // Other kinds of units have an empty mount point.
        mount_points.retain(|path| path.is_absolute());
        Self::new(mount_points)
    }

    fn new(mount_points: Vec<PathBuf>) -> Self {
        let mut registry = lock(&REGISTRY);
        let mut closed = Vec::new();
        for kept in registry.kept.iter().filter_map(Weak::upgrade) {
            let is_in_the_way = kept.yields_to_units || is_below_any(&kept.path, &mount_points);
            if is_in_the_way && kept.take().is_some() {
                closed.push(Arc::downgrade(&kept));
            }
        }

        let mount_points = Arc::new(mount_points);
        registry.unmounts.retain(|other| other.strong_count() > 0);
        registry.unmounts.push(Arc::downgrade(&mount_points));
        Self {
            _mount_points: mount_points,
            closed,
        }
    }
}

impl Drop for UnmountGuard {
    fn drop(&mut self) {
        // Leave them closed if another hook is stopping a unit too.
        let registry = lock(&REGISTRY);
        let guards = registry
            .unmounts
            .iter()
            .filter(|guard| guard.strong_count() > 0);
        if guards.count() == 1 {
            for kept in self.closed.iter().filter_map(Weak::upgrade) {
                kept.reopen();
            }
        }
    }
}

fn find_device(descriptor: &OwnedFd) -> Option<u64> {
    Some(rustix::fs::fstat(descriptor).ok()?.st_dev)
}

fn is_below_any(path: &Path, mount_points: &[PathBuf]) -> bool {
    mount_points.iter().any(|above| path.starts_with(above))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keep(path: &str) -> Option<Arc<KeptDirectory>> {
        let file = tempfile::tempfile().expect("a file");
        let step = SyncedStep {
            is_turn: false,
            is_continued: false,
        };
        KeptDirectory::keep(Path::new(path), file.into(), step)
    }

    #[tokio::test]
    async fn nothing_stays_open_below_a_mount_that_stops() {
        let kept = ["/a", "/a/b", "/a/b/c", "/a/bc"].map(|path| keep(path).expect("kept"));
        let units = ["Id=a-b.mount,Where=/a/b", "Id=app.service"].map(UnitState::parse);

        let guard = UnmountGuard::for_units(&units).await;
        let is_open = kept.map(|directory| directory.take().is_some());
        assert_eq!(is_open, [true, false, false, true]);
        assert!(keep("/a/b").is_none());

        drop(guard);
        assert!(keep("/a/b").is_some());
    }
}
