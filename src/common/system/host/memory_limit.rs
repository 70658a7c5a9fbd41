//! The memory that this process may use, and the quota that fits into it.

use std::fs;
use std::path::Path;

use nix::sys::sysinfo::sysinfo;

use super::cgroups::{ControlGroups, MOUNT};
use super::procfs::SELF;

/// Memory of a member with an empty store and a few clients, in bytes.
const BASE_BYTES: u64 = 96 << 20;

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

/// Returns the largest quota for a member with this much memory, in bytes.
///
/// A member needs 96 MiB and twice its quota. A full store needs more than its counted size while all its keys are
/// deleted or compacted, and the rest is for the log and the clients.
pub fn largest_quota(memory: u64) -> u64 {
    (memory.saturating_sub(BASE_BYTES) / 2).max(QUOTA_BYTES_MIN)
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
    fn the_quota_is_half_of_the_memory_beyond_the_base() {
        for (memory_mib, quota_mib) in [(4192, 2048), (512, 208), (128, 16), (64, 8)] {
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
