//! Adapts a generated announcer to its host, with a drop-in.
//!
//! The announcer's unit cannot have these settings itself, because an edit of its text would change
//! the stored services of existing sites.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use oxetcd_base::access::site_layout::UNIT_DIRECTORY;
use oxetcd_system::host::atomic_file::{self, remove_if_exists};

use crate::hook::reconcile::plan::StatePlan;
use crate::unit::{SLOW_TIMEOUT, run_systemctl_within};

/// The release of systemd that has added `UpheldBy=`, and in which a start request ends `RestartSec`.
const UPHOLDING_RELEASE: u32 = 254;

const WITHOUT_SANDBOX: &str = "\
# Let the `health` command do what root can do by hand.
[Service]
NoNewPrivileges=no
ProtectSystem=no
ProtectHome=no
PrivateDevices=no
ProtectClock=no
ProtectControlGroups=no
ProtectKernelLogs=no
ProtectKernelModules=no
ProtectKernelTunables=no
LockPersonality=no
RestrictAddressFamilies=
RestrictRealtime=no
RestrictSUIDSGID=no
SystemCallArchitectures=
";

/// Gives `announcer` the drop-in that it needs, and returns whether that has changed a file.
pub(super) async fn update(plan: &StatePlan, announcer: &str) -> io::Result<bool> {
    let mut text = String::new();
    if plan.has_health_command() {
        text.push_str(WITHOUT_SANDBOX);
    }

    // With WantedBy=, a crashed unit starts its announcer while it waits for `RestartSec`. The
    // announcer's BindsTo= then ends that wait, so the unit soon hits its start limit and stays down.
    if let Some(unit) = plan.hook.site_unit()
        && query_release().await? >= UPHOLDING_RELEASE
    {
        text.push_str("# Start only once the service is active.\n");
        text.push_str(&format!("[Install]\nWantedBy=\nUpheldBy={unit}\n"));
    }

    if text == fs::read_to_string(locate_file(announcer)).unwrap_or_default() {
        return Ok(false);
    }
    if text.is_empty() {
        remove(announcer)?;
    } else {
        fs::create_dir_all(locate_directory(announcer))?;
        atomic_file::write(&locate_file(announcer), text.as_bytes(), 0o644)?;
    }
    Ok(true)
}

pub(in crate::hook::reconcile) fn remove(announcer: &str) -> io::Result<()> {
    remove_if_exists(&locate_file(announcer))?;
    // This fails if the directory is missing, or has a drop-in of the administrator.
    let _ = fs::remove_dir(locate_directory(announcer));
    Ok(())
}

/// Returns the release of the running systemd, or 0 if its version has no number.
async fn query_release() -> io::Result<u32> {
    let shown = run_systemctl_within(SLOW_TIMEOUT, &["show", "--property=Version"]).await;
    let shown = shown.ok_or_else(|| io::Error::other("systemctl does not show its version"))?;

    let version = shown.strip_prefix("Version=").unwrap_or_default();
    let mut numbers = version.split(|letter: char| !letter.is_ascii_digit());
    Ok(numbers.find_map(|number| number.parse().ok()).unwrap_or(0))
}

fn locate_file(announcer: &str) -> PathBuf {
    locate_directory(announcer).join("00-etcdctl.conf")
}

fn locate_directory(announcer: &str) -> PathBuf {
    Path::new(UNIT_DIRECTORY).join(format!("{announcer}.d"))
}
