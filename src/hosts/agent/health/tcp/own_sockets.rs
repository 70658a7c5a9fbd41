//! Tells the listening sockets of a service's units from those of other programs.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::sock_diag::Listener;
use crate::systemd::UnitWatch;

/// The places at which systemd mounts cgroup v2: alone, or beside version 1.
const CGROUP_ROOTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

#[derive(Clone, Debug, Default)]
pub(crate) struct OwnSockets {
    /// The IDs of the units' cgroups, and of all cgroups below them.
    cgroups: BTreeSet<u64>,
    /// The addresses of the socket units, whose sockets systemd creates in its own cgroup.
    pub(super) activated: Vec<SocketAddr>,
}

impl OwnSockets {
    /// Covers the `listed` units, their parts, and the units that they activate or are activated by.
    pub(crate) async fn find(watch: &mut UnitWatch, listed: &[String]) -> Self {
        let mut own = Self::default();
        let mut unvisited = listed.to_vec();
        let mut visited = BTreeSet::new();

        while let Some(name) = unvisited.pop() {
            if name.starts_with("etcd-announce@") || !visited.insert(name.clone()) {
                continue;
            }
            let Some(unit) = watch.query(&name).await else {
                continue;
            };

            own.add_cgroup(&unit.cgroup);
            if unit.is_active() {
                own.activated.extend(&unit.listens_at);
            }
            for related in [&unit.parts, &unit.triggers, &unit.triggered_by] {
                unvisited.extend(related.iter().cloned());
            }
        }
        own
    }

    pub(super) fn contains(&self, listener: &Listener) -> bool {
        let is_in_cgroup = listener.cgroup.is_some_and(|id| self.cgroups.contains(&id));
        is_in_cgroup || self.activated.contains(&listener.address)
    }

    /// Adds the cgroup at `path`, such as `/system.slice/ssh.service`. An empty path adds nothing.
    pub(super) fn add_cgroup(&mut self, path: &str) {
        let mut roots = CGROUP_ROOTS.map(Path::new).into_iter();
        let root = roots.find(|root| root.join("cgroup.controllers").exists());
        if let (Some(root), Some(relative)) = (root, path.strip_prefix('/')) {
            self.add_tree(&root.join(relative));
        }
    }

    fn add_tree(&mut self, directory: &Path) {
        // The ID of a cgroup is the inode number of its directory.
        if let Ok(metadata) = fs::metadata(directory) {
            self.cgroups.insert(metadata.ino());
        }

        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                self.add_tree(&entry.path());
            }
        }
    }
}
