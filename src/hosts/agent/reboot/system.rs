//! Queries and controls the operating system for a reboot: reads the machine and boot ids, detects
//! a running package manager, and calls `systemctl`.

use std::fs::{self, File};
use std::time::Duration;

use rustix::process::{Flock, FlockType, fcntl_getlk};
use tokio::process::Command;

use super::RebootError;
use crate::process;

/// The files that apt, dpkg and rpm lock while they change packages.
const PACKAGE_LOCKS: [&str; 3] = [
    "/var/lib/dpkg/lock-frontend",
    "/var/lib/dpkg/lock",
    "/var/lib/rpm/.rpm.lock",
];

/// Reads the machine id, which identifies this host in the reboot lock. locksmith, CoreOS's reboot
/// manager, uses the same id.
pub fn read_machine_id() -> Result<String, RebootError> {
    read_id("/etc/machine-id")
}

/// Returns an id that changes with each boot.
///
/// A soft reboot keeps the kernel's boot id, so this appends the soft reboot count, which systemd 256 and later provide.
pub(super) async fn read_boot_id() -> Result<String, RebootError> {
    let kernel = read_id("/proc/sys/kernel/random/boot_id")?;
    let count = require(&["show", "--value", "--property=SoftRebootsCount"]).await?;
    Ok(match count.trim() {
        "" | "0" => kernel,
        count => format!("{kernel}+{count}"),
    })
}

fn read_id(path: &str) -> Result<String, RebootError> {
    let text = fs::read_to_string(path);
    let text = text.map_err(|error| RebootError::Local(format!("cannot read {path}: {error}")))?;

    let id = text.trim();
    let is_valid = !id.is_empty()
        && id
            .chars()
            .all(|digit| digit.is_ascii_hexdigit() || digit == '-');
    if !is_valid {
        return Err(RebootError::Local(format!(
            "{path} has no valid id; see machine-id(5)"
        )));
    }
    Ok(id.to_owned())
}

/// Returns a description of the running package manager, if any. A package may request a reboot in
/// the middle of an upgrade, so the reboot must wait until the package manager has finished.
pub(super) fn find_package_change() -> Option<String> {
    let is_locked = |path: &&str| {
        // Probe with a read lock, which conflicts only with a write lock. Other read locks must not
        // count, because any user who can read the file could take one to delay the reboot.
        let probe = Flock::from(FlockType::ReadLock);
        File::open(path).is_ok_and(|file| matches!(fcntl_getlk(&file, &probe), Ok(Some(_))))
    };
    let path = PACKAGE_LOCKS.into_iter().find(is_locked)?;
    Some(format!("the package manager, which holds {path}"))
}

/// Starts and enables `etcd-reboot-finish.service`. That unit releases the reboot lock after the
/// boot, or if `etcdctl reboot` is killed.
pub(super) async fn arrange_finish() -> Result<(), RebootError> {
    let unit = "etcd-reboot-finish.service";
    require(&["enable", "--now", "--no-block", unit])
        .await
        .map(drop)
}

pub(super) async fn reboot() -> Result<(), RebootError> {
    require(&["reboot"]).await.map(drop)
}

/// Returns whether this host may be shutting down.
pub(super) async fn may_be_stopping() -> bool {
    let mut command = Command::new("systemctl");
    command.arg("is-system-running");

    // Ignore the exit code, which is a failure in every state but `running`.
    let mut state = Vec::new();
    let keep = |bytes: &[u8]| state.extend_from_slice(bytes);
    let status = process::run(&mut command, Duration::MAX, keep, |_| {}).await;

    // A shutdown sends SIGTERM to every process of the caller's unit, so it can kill this query too.
    let was_killed = status.is_ok_and(|status| status.code().is_none());
    was_killed || state.trim_ascii() == b"stopping"
}

/// Runs systemctl, and returns its output if it succeeds. A timeout would leave the outcome unknown.
async fn require(arguments: &[&str]) -> Result<String, RebootError> {
    // Force a full reboot, because systemctl defaults to a soft reboot if `/run/nextroot`
    // exists. A soft reboot would keep the old kernel, and would leave `/run/reboot-required`
    // in place, causing a second reboot.
    let mut command = Command::new("systemctl");
    command.env("SYSTEMCTL_SKIP_AUTO_SOFT_REBOOT", "1");

    let output = process::read_output(command.args(arguments), Duration::MAX).await;
    output.map_err(|error| {
        RebootError::Local(format!("systemctl {} failed: {error}", arguments.join(" ")))
    })
}
