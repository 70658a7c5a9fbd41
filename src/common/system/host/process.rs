//! Resource usage of this process.

use std::fs;
use std::path::Path;
use std::time::Duration;

use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage};
use nix::sys::statvfs::statvfs;
use nix::sys::time::TimeValLike;

use super::procfs::{SELF, read_stat, read_status};

/// Resource usage of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    /// CPU time.
    pub cpu: Duration,
    /// Memory, in bytes.
    pub memory: u64,
    /// The number of open file descriptors.
    pub files: u64,
    /// Their limit.
    pub files_max: u64,
}

/// The space of a file system, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free for this process.
    pub free: u64,
    /// In total.
    pub size: u64,
}

/// Returns the resource usage of this process. An unavailable value is 0.
pub fn usage() -> ProcessUsage {
    let cpu = getrusage(UsageWho::RUSAGE_SELF).map_or(0, |usage| {
        let time = usage.user_time() + usage.system_time();
        time.num_microseconds()
    });
    // Reading the folder opens one more.
    let files = fs::read_dir("/proc/self/fd").map_or(0, |files| files.count().saturating_sub(1));
    let resident_kib = read_status(SELF).and_then(|status| status.vmrss);
    ProcessUsage {
        cpu: Duration::from_micros(u64::try_from(cpu).unwrap_or(0)),
        memory: resident_kib.unwrap_or(0) * 1024,
        files: files as u64,
        files_max: getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft),
    }
}

/// Returns the size of the address space of this process and its limit, in bytes.
pub fn read_address_space() -> Option<(u64, u64)> {
    let (limit, _) = getrlimit(Resource::RLIMIT_AS).ok()?;
    Some((read_stat(SELF)?.vsize, limit))
}

/// The space of the file system with this directory; none if the system does not tell.
pub fn disk_space(directory: &Path) -> Option<DiskSpace> {
    let system = statvfs(directory).ok()?;
    let block = system.fragment_size();
    Some(DiskSpace {
        free: system.blocks_available().saturating_mul(block),
        size: system.blocks().saturating_mul(block),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_uses_something() {
        let usage = usage();
        assert!(usage.memory > 1 << 20, "{usage:?}");
        assert!(
            usage.files > 2 && usage.files <= usage.files_max,
            "{usage:?}"
        );
        let space = disk_space(Path::new("/")).expect("a file system");
        assert!(space.size > 0 && space.free <= space.size, "{space:?}");
        let (size, limit) = read_address_space().expect("a size");
        assert!(usage.memory < size && size <= limit, "{size} {limit}");
    }
}
