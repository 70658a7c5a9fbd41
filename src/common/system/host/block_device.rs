//! Whether a disk still completes requests, by the kernel's counters. Nothing is read from the disk or written to it, so
//! one that sleeps goes on sleeping.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::stat::{major, minor};

/// The block device of a directory.
#[derive(Debug)]
pub struct BlockDevice {
    /// The file with its counters.
    statistics: PathBuf,
    /// The number of completed requests, and since when it is the same while others are under way.
    waiting: Option<(u64, Instant)>,
}

impl BlockDevice {
    /// The device with this directory; none if it has no device of its own, such as tmpfs, btrfs and network file systems.
    pub fn of(directory: &Path) -> Option<Self> {
        let device = fs::metadata(directory).ok()?.dev();
        let (major, minor) = (major(device), minor(device));
        let statistics = PathBuf::from(format!("/sys/dev/block/{major}:{minor}/stat"));
        statistics.exists().then_some(Self {
            statistics,
            waiting: None,
        })
    }

    /// For how long requests have been under way and none was completed, as far as earlier calls saw.
    pub fn stuck_for(&mut self) -> Duration {
        let text = fs::read_to_string(&self.statistics).unwrap_or_default();
        self.note(&text, Instant::now())
    }

    fn note(&mut self, text: &str, now: Instant) -> Duration {
        let Some(completed) = count_completed_if_busy(text) else {
            self.waiting = None;
            return Duration::ZERO;
        };
        match self.waiting {
            Some((before, since)) if before == completed => now.duration_since(since),
            Some(_) | None => {
                self.waiting = Some((completed, now));
                Duration::ZERO
            }
        }
    }
}

/// The number of requests that the device completed; none if no other is under way.
fn count_completed_if_busy(statistics: &str) -> Option<u64> {
    let numbers: Vec<u64> = statistics
        .split_ascii_whitespace()
        .map_while(|number| number.parse().ok())
        .collect();
    let number = |position: usize| numbers.get(position).copied().unwrap_or(0);
    // Reads, writes, discards and flushes; the last two are missing on old kernels.
    let completed = [0, 4, 11, 15].map(number).iter().sum();
    (number(8) > 0).then_some(completed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_stuck_while_requests_wait_and_none_is_completed() {
        let mut device = BlockDevice {
            statistics: PathBuf::new(),
            waiting: None,
        };
        let start = Instant::now();
        let second = Duration::from_secs(1);
        for (at, text, stuck) in [
            (0, "10 0 0 0 20 0 0 0 0 5 5 1 0 0 0 7 9\n", 0),
            (1, "10 0 0 0 20 0 0 0 2 5 5 1 0 0 0 7 9\n", 0),
            (3, "10 0 0 0 20 0 0 0 2 5 5 1 0 0 0 7 9\n", 2),
            (4, "10 0 0 0 20 0 0 0 2 5 5 1 0 0 0 8 9\n", 0),
            (5, "10 0 0 0 20 0 0 0 1 5 5 1 0 0 0 8 9\n", 1),
            (6, "10 0 0 0 21 0 0 0 0 5 5 1 0 0 0 8 9\n", 0),
            (7, "", 0),
        ] {
            assert_eq!(device.note(text, start + at * second), stuck * second);
        }
    }

    #[test]
    fn a_file_system_in_memory_has_no_device() {
        assert!(BlockDevice::of(Path::new("/proc")).is_none());
        assert!(BlockDevice::of(Path::new("/no/such/directory")).is_none());
    }
}
