//! Tells the driver when the disk of an idle member does not respond, or its log has vanished.
//!
//! A member notices a hung disk by its own writes, and an idle one has none. Writing only to notice would keep disks
//! awake, so the kernel is asked whether requests of any program wait.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use crate::consensus::{DriverInput, InputSender, Metrics};
use crate::host::block_device::BlockDevice;

/// The time between two looks at the kernel's counters.
const INTERVAL: Duration = Duration::from_secs(1);

/// A disk that has completed nothing for this time, while requests wait, is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(3);

/// Watches the log and the disk with this directory until the driver has stopped.
pub(super) async fn watch(directory: PathBuf, metrics: Arc<Metrics>, inputs: InputSender) {
    let mut device = BlockDevice::of(&directory);
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut was_stuck = false;
    loop {
        ticks.tick().await;
        if let Some(Err(vanished)) = metrics.clone().probe_log().await {
            // A driver that has ended takes no inputs.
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
