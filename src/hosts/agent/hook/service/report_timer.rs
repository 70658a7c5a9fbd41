//! Does the work of `etcd-report.timer`, because starting a sandboxed process costs far more than the report.
//!
//! `etcd-report.service` is skipped while [`MARKER`] exists. The marker links into the control group of
//! `etcd-hooks.service`, so it dangles once that service has ended, even without a chance to clean up.
//! The unit removes the marker before its next start.

use std::fs;
use std::future::pending;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use oxetcd_base::util::tick::wait_for_tick;
use oxetcd_client::report;
use oxetcd_system::host::systemd;

use super::file_report;
use super::strays::find_member_list;
use crate::hook::status::notify::Notify;

const MARKER: &str = "/run/etcd-hooks.reporting";

/// The interval of the timer.
const INTERVAL: Duration = Duration::from_secs(30);

const OWN_UNIT: &str = "etcd-hooks.service";

/// The units whose packaged settings make both reports the same. The drop-ins of `etcd-.service` apply to both services.
const UNITS: [&str; 4] = [
    OWN_UNIT,
    "etcd-report.service",
    "etcd-report.timer",
    "etcd-.service",
];

/// Sends the report in place of the timer, if this process is `etcd-hooks.service`. Never returns.
pub(super) async fn replace_report_timer(state: &Path, notify: &Notify) {
    let is_own = |list: &Path| list.parent().is_some_and(|group| group.ends_with(OWN_UNIT));
    let Some(member_list) = find_member_list().filter(|list| is_own(list)) else {
        return pending().await;
    };

    // Ignore all errors of the marker. It usually exists already, or is missing already.
    loop {
        wait_for_tick(INTERVAL).await;
        if can_replace(notify) && send(state).await {
            let _ = symlink(&member_list, MARKER);
        } else {
            let _ = fs::remove_file(MARKER);
        }
    }
}

fn can_replace(notify: &Notify) -> bool {
    // Only the watchdog ends a service that hangs, and it starts with `READY=1`.
    let is_watched = notify.is_ready() && systemd::watchdog().is_some();
    is_watched && !UNITS.into_iter().any(systemd::is_customized)
}

/// Returns whether the daemon has received the report. Otherwise the timer's service logs the cause.
async fn send(state: &Path) -> bool {
    match file_report::read(state) {
        Ok(push) => Box::pin(report::push(&[], push)).await.is_ok(),
        Err(_) => false,
    }
}
