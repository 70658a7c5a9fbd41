//! The memory that this process may use, and the rule that divides it between the store and the clients.
//!
//! The store needs 64 MiB and 1.5 times its quota, and the clients get an eighth of the memory.

use std::fs;
use std::path::Path;

use nix::sys::sysinfo::sysinfo;

use super::cgroups::{ControlGroups, MOUNT};
use super::procfs::SELF;

/// The part of the store's memory that does not depend on the quota, in bytes: the program and the buffers of the log.
const BASE_BYTES: u64 = 64 << 20;

/// The quota of a member with too little memory for the rule, so that it can still hold some configuration.
const QUOTA_BYTES_MIN: u64 = 8 << 20;

/// Returns the memory of the host, or the lowest limit of this process's cgroups, in bytes; none if neither is known.
pub fn read() -> Option<u64> {
    read_for(&ControlGroups::read(SELF))
}

/// Returns the same for the process with these `groups`.
pub fn read_for(groups: &ControlGroups) -> Option<u64> {
    // The sandbox of the unit hides /proc/meminfo.
    let host = sysinfo().ok().map(|system| system.ram_total());
    let group = read_cgroups(Path::new(MOUNT), groups);
    host.into_iter().chain(group).min()
}

/// Returns the part of `memory` that is left to the clients' requests and responses, in bytes.
pub(crate) fn client_share(memory: u64) -> u64 {
    memory / 8
}

/// Returns the size of the largest store that fits into `memory` without any clients, in bytes.
///
/// A store needs up to 1.5 times its counted size while all its keys are deleted.
pub fn largest_store(memory: u64) -> u64 {
    (memory.saturating_sub(BASE_BYTES) / 3 * 2).max(QUOTA_BYTES_MIN)
}

/// Returns the largest quota for a member with this much memory, in bytes.
pub fn largest_quota(memory: u64) -> u64 {
    largest_store(memory - client_share(memory))
}

/// Returns the largest history of v2 events for a member with this much memory, in bytes. The history is part of
/// the store.
pub fn largest_watch_history(memory: u64) -> u64 {
    memory / 16
}

/// Returns the lowest limit of `groups` and of their ancestors.
fn read_cgroups(mount: &Path, groups: &ControlGroups) -> Option<u64> {
    let limits = groups.0.iter().filter_map(|group| {
        let (root, file) = match group.controllers.as_slice() {
            [] => (mount.to_owned(), "memory.max"),
            [name] if name == "memory" => (mount.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        // In a container only the root may exist. A group without a limit has "max".
        let read = |group: &Path| {
            let limit = fs::read_to_string(root.join(group).join(file)).ok()?;
            limit.trim().parse::<u64>().ok()
        };
        let group = Path::new(group.pathname.trim_start_matches('/'));
        group.ancestors().filter_map(read).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_is_two_thirds_of_what_the_base_and_the_clients_leave() {
        for (memory_mib, quota_mib) in [(3584, 2048), (512, 256), (128, 32), (64, 8)] {
            assert_eq!(largest_quota(memory_mib << 20), quota_mib << 20);
        }
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_its_ancestors_counts() {
        let mount = tempfile::tempdir().expect("a directory");
        for (group, file, limit) in [
            ("a.slice/etcd.service", "memory.max", "max\n"),
            ("a.slice/other.service", "memory.max", "100\n"),
            ("a.slice", "memory.max", "500\n"),
            ("memory", "memory.limit_in_bytes", "700\n"),
        ] {
            let group = mount.path().join(group);
            fs::create_dir_all(&group).expect("a directory");
            fs::write(group.join(file), limit).expect("a file");
        }
        for (groups, limit) in [
            ("0::/a.slice/etcd.service\n", Some(500)),
            ("0::/a.slice/other.service\n", Some(100)),
            ("5:cpu:/a.slice\n4:memory:/docker/1f\n0::/\n", Some(700)),
            ("0::/\n", None),
            ("", None),
        ] {
            let found = read_cgroups(mount.path(), &ControlGroups::parse(groups));
            assert_eq!(found, limit, "{groups}");
        }
    }
}
