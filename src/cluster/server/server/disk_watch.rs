//! Tells the Raft driver if an idle member's disk hangs, or if the WAL has vanished.
//!
//! A busy member detects a hung disk through its own writes. An idle member makes no test writes,
//! because they would keep the disk from sleeping. Instead, this module reads the kernel's count of
//! pending I/O requests from all programs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use oxetcd_base::util::tick::aligned_interval;
use oxetcd_replication::consensus::{DriverInput, InputSender, Metrics};
use oxetcd_system::host::block_device::BlockDevice;

/// The interval between checks that the data directory is still in place and that its disk is not
/// stuck.
const INTERVAL: Duration = Duration::from_secs(1);

/// The timeout after which a disk that completes none of its pending requests counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// Tells the Raft driver if the data directory is moved or deleted, and whenever I/O on its disk
/// gets stuck or recovers.
pub(super) async fn watch(directory: PathBuf, metrics: Arc<Metrics>, inputs: InputSender) {
    let mut device = BlockDevice::of(&directory);
    let mut ticks = aligned_interval(INTERVAL);
    let mut was_stuck = false;

    loop {
        ticks.tick().await;
        if let Some(Err(vanished)) = metrics.clone().probe_log().await {
            // Ignore a send error, which only means that the driver has already stopped.
            let _ = inputs.send(DriverInput::DiskFailed(vanished.into()));
            return;
        }

        let stuck_for = device.as_mut().map(BlockDevice::stuck_for);
        let is_stuck = stuck_for >= Some(STUCK_AFTER);
        if is_stuck != was_stuck && inputs.send(DriverInput::DiskStuck(is_stuck)).is_err() {
            return;
        }
        was_stuck = is_stuck;
    }
}
