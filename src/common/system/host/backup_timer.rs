//! The state of `etcd-backup.timer`, from systemd's files. The daemon's sandbox has no access to systemd itself.

use std::fs;
use std::path::Path;
use std::time::Duration;

/// The symlinks that show that the timer is enabled, permanently or until the next boot.
pub const LINKS: [&str; 2] = [
    "/etc/systemd/system/timers.target.wants/etcd-backup.timer",
    "/run/systemd/system/timers.target.wants/etcd-backup.timer",
];

/// The file that systemd touches when the timer first starts, and each time that it fires.
pub const STAMP: &str = "/var/lib/systemd/timers/stamp-etcd-backup.timer";

/// The longest time between two runs: one day, plus the timer's random delay, plus an hour of margin.
pub const INTERVAL_MAX: Duration = Duration::from_hours(26);

/// The path at which an operator masks or replaces the timer.
const OVERRIDE: &str = "/etc/systemd/system/etcd-backup.timer";

/// Returns whether the timer is neither enabled nor running, and the operator has not masked it either.
pub fn is_unused() -> bool {
    let is_enabled = LINKS.iter().any(|link| Path::new(link).is_symlink());
    let is_masked = fs::read_link(OVERRIDE).is_ok_and(|target| target == Path::new("/dev/null"));

    // A cloud-config starts the timer at each boot without enabling it.
    let fired_at = fs::metadata(STAMP).and_then(|stamp| stamp.modified());
    let has_fired = fired_at.is_ok_and(|time| time.elapsed().unwrap_or_default() < INTERVAL_MAX);

    !(is_enabled || is_masked || has_fired)
}
