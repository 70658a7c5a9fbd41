//! Adapts a generated announcer to its host, in a copy that systemd prefers to the original.
//!
//! The original cannot have these settings, because an edit of its text would change the stored
//! services of existing sites. A drop-in cannot have them, because it cannot remove a dependency.

use std::fs;
use std::io;
use std::path::Path;

use oxetcd_base::access::site_layout::UNIT_DIRECTORY;
use oxetcd_system::host::atomic_file::{self, remove_if_exists};

use crate::unit::{SLOW_TIMEOUT, run_systemctl_within};

/// The only persistent directory that comes before /etc/systemd/system in systemd's search path.
const COPY_DIRECTORY: &str = "/etc/systemd/system.control";

/// The first release of systemd in which a request to start a unit ends its `RestartSec`.
const EAGER_RESTART_RELEASE: u32 = 254;

/// The beginnings of the settings that make up the announcer's sandbox.
const SANDBOX: [&str; 6] = [
    "LockPersonality",
    "NoNewPrivileges",
    "Private",
    "Protect",
    "Restrict",
    "SystemCall",
];

/// Gives `announcer` the copy that it needs, or none, and returns whether that has changed a file.
pub(super) async fn update(announcer: &str, has_health_command: bool) -> io::Result<bool> {
    let original = fs::read_to_string(Path::new(UNIT_DIRECTORY).join(announcer))?;
    let adapted = adapt(&original, has_health_command, query_release().await?);

    let copy = Path::new(COPY_DIRECTORY).join(announcer);
    if adapted == original {
        let had_copy = copy.exists();
        return remove_if_exists(&copy).map(|()| had_copy);
    }

    let text = format!("# Written by etcdctl, from {UNIT_DIRECTORY}/{announcer}.\n{adapted}");
    if fs::read_to_string(&copy).is_ok_and(|present| present == text) {
        return Ok(false);
    }
    fs::create_dir_all(COPY_DIRECTORY)?;
    atomic_file::write(&copy, text.as_bytes(), 0o644)?;
    Ok(true)
}

pub(in crate::hook::reconcile) fn remove(announcer: &str) -> io::Result<()> {
    remove_if_exists(&Path::new(COPY_DIRECTORY).join(announcer))
}

fn adapt(original: &str, has_health_command: bool, release: u32) -> String {
    let mut text = String::new();
    for line in original.split_inclusive('\n') {
        // Let a `health` command do what root can do by hand, such as `podman exec`.
        if has_health_command && SANDBOX.iter().any(|setting| line.starts_with(setting)) {
            continue;
        }

        // A crashed unit starts its announcer while it waits for `RestartSec`. BindsTo= would then
        // request the unit's start, so that the unit would soon hit its start limit and stay down.
        match line.strip_prefix("BindsTo=") {
            Some(unit) if release >= EAGER_RESTART_RELEASE => {
                text.push_str(&format!("PartOf={unit}StopPropagatedFrom={unit}"));
            }
            Some(_) | None => text.push_str(line),
        }
    }
    text
}

/// Returns the release of the running systemd, or 0 if its version has no number.
async fn query_release() -> io::Result<u32> {
    let shown = run_systemctl_within(SLOW_TIMEOUT, &["show", "--property=Version"]).await;
    let shown = shown.ok_or_else(|| io::Error::other("systemctl does not show its version"))?;

    let version = shown.strip_prefix("Version=").unwrap_or_default();
    let mut numbers = version.split(|letter: char| !letter.is_ascii_digit());
    Ok(numbers.find_map(|number| number.parse().ok()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::adapt;

    #[test]
    fn only_what_the_host_needs_is_adapted() {
        let original = "BindsTo=a.service\nRestart=always\nProtectSystem=full\n";
        assert_eq!(adapt(original, false, 252), original);
        assert_eq!(
            adapt(original, true, 252),
            "BindsTo=a.service\nRestart=always\n"
        );
        assert_eq!(
            adapt(original, false, 257),
            "PartOf=a.service\nStopPropagatedFrom=a.service\nRestart=always\nProtectSystem=full\n"
        );
    }
}
