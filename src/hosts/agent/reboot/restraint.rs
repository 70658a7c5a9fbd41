//! The local conditions that delay a reboot: the configured time window, and systemd's inhibitor
//! locks.

use std::fs;
use std::time::Duration;

use jiff::ZonedDateTime;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::sleep;

use crate::process::read_output;

/// The interval for checking the reboot window and systemd's inhibitors. The window is polled
/// because sleeping until it opens would miss changes of the system clock.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The directory in which logind has a file for each inhibitor.
const INHIBITORS: &str = "/run/systemd/inhibit";

/// Returns why the reboot must wait, if it must: the reboot window is closed, or a systemd
/// inhibitor blocks the reboot.
pub(super) async fn find_restraint(window: Option<RebootWindow>) -> Option<String> {
    match window.and_then(|window| window.find_opening(&ZonedDateTime::now())) {
        Some(opening) => Some(format!(
            "the reboot window, which opens {}; to reboot now, run: etcdctl reboot",
            opening.strftime("%a %Y-%m-%d %H:%M %:z")
        )),
        None => find_inhibitor().await,
    }
}

/// Waits until the reason for delaying the reboot is gone, or differs from `known`.
pub(super) async fn wait_for_change(window: Option<RebootWindow>, known: &str) {
    while find_restraint(window).await.as_deref() == Some(known) {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Asks systemd-logind whether a program holds an inhibitor lock that blocks shutdown. Returns a
/// description of that lock.
///
/// This check cannot be left to `systemctl reboot`. Up to systemd 256, that command ignores
/// inhibitors. Later versions refuse to reboot, but by then the host is already drained.
async fn find_inhibitor() -> Option<String> {
    let call = [
        "--json=short",
        "--timeout=10",
        "call",
        "org.freedesktop.login1",
        "/org/freedesktop/login1",
        "org.freedesktop.login1.Manager",
        "ListInhibitors",
    ];
    let json = read_output(Command::new("busctl").args(call), Duration::MAX).await;

    let response: Value = serde_json::from_str(&json.unwrap_or_default()).unwrap_or_default();
    if let Some(inhibitors) = response["data"][0].as_array() {
        return inhibitors.iter().find_map(describe_blocking);
    }

    // logind has not responded, perhaps because the host has no D-Bus or logind. Delay the reboot
    // only if an inhibitor exists: logind keeps one file for each in `INHIBITORS`.
    let has_any = fs::read_dir(INHIBITORS).is_ok_and(|mut files| files.next().is_some());
    has_any.then(|| {
        format!("systemd-logind to list the inhibitors in {INHIBITORS}; see systemd-inhibit --list")
    })
}

fn describe_blocking(inhibitor: &Value) -> Option<String> {
    let [what, who, why, mode] =
        [0_usize, 1, 2, 3].map(|at| inhibitor[at].as_str().unwrap_or_default());
    let is_blocking = matches!(mode, "block" | "block-weak")
        && what.split(':').any(|operation| operation == "shutdown");
    let pid = &inhibitor[5];
    is_blocking.then(|| format!("the inhibitor {who:?} ({why}); to end it, run: kill {pid}"))
}
use oxetcd_hookfile::reboot_window::RebootWindow;
