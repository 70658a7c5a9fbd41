//! Queries the state of systemd units. Also records the unit commands queued since boot, so that a
//! later run does not repeat them.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use oxetcd_system::host::cgroups::ControlGroups;
use oxetcd_system::host::procfs::SELF;

use super::disk::FileSpec;

/// The file that records the `systemctl` commands issued since boot, so that later runs of
/// `etcd-cloudinit` need not repeat them. Each line is a JSON `[verb, unit]`. The file is in
/// `/run`, so that a reboot clears it.
const QUEUED: &str = "run/etcd-cloudinit/queued";

/// Returns whether a unit needs no `enable`; false if systemd cannot be queried. Being enabled until the next boot suffices only
/// with `is_runtime`.
pub(super) fn is_enabled(unit: &str, is_runtime: bool) -> bool {
    query(&["is-enabled"], unit).is_ok_and(|output| {
        output.status.success() && (is_runtime || output.stdout.trim_ascii() != b"enabled-runtime")
    })
}

/// Returns whether `systemctl disable` would have an effect on a unit.
pub(super) fn has_install_links(unit: &str) -> bool {
    query_install_state(unit).starts_with("enabled")
}

/// Returns the word of `systemctl is-enabled`, such as `disabled` or `static`. It is empty if systemd cannot be queried.
pub(super) fn query_install_state(unit: &str) -> String {
    let output = query(&["is-enabled"], unit).map(|output| output.stdout);
    String::from_utf8_lossy(output.unwrap_or_default().trim_ascii()).into_owned()
}

pub(super) fn is_failed(unit: &str) -> bool {
    query(&["is-failed"], unit).is_ok_and(|output| output.status.success())
}

/// Lists the running or starting units that match `pattern`.
pub(super) fn list_active(pattern: &str) -> Vec<String> {
    let words = [
        "list-units",
        "--plain",
        "--no-legend",
        "--full",
        "--state=active,activating,reloading",
    ];
    let listing = query(&words, pattern)
        .map(|output| output.stdout)
        .unwrap_or_default();
    let listing = String::from_utf8_lossy(&listing);
    listing
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .map(String::from)
        .collect()
}

/// Returns the ID of the job that is queued or running for a unit.
pub(super) fn find_job(unit: &str) -> Option<u64> {
    let output = query(&["show", "--property=Job"], unit).ok()?;
    let line = String::from_utf8_lossy(&output.stdout);
    line.trim()
        .strip_prefix("Job=")?
        .parse()
        .ok()
        .filter(|id| *id != 0)
}

/// Returns whether this process runs in `unit`.
pub(super) fn is_own_unit(unit: &str) -> bool {
    ControlGroups::read(SELF).is_within(unit)
}

/// Returns whether a unit is running or starting; false if systemd cannot be queried.
///
/// A starting unit counts as active, because it may already have read its old configuration. A stopping unit does not
/// count, because it will read the new configuration at its next start.
pub(super) fn is_active(unit: &str) -> bool {
    let output = query(&["is-active"], unit);
    output.is_ok_and(|output| has_read_files(String::from_utf8_lossy(&output.stdout).trim()))
}

/// Returns whether systemd reports the unit as not found. Returns false if the query fails.
pub(super) fn is_missing(unit: &str) -> bool {
    let output = query(&["show", "--property=LoadState"], unit);
    output.is_ok_and(|output| output.stdout.trim_ascii() == b"LoadState=not-found")
}

/// Returns whether systemd is still working on the jobs of the boot; false if it cannot be queried.
pub(super) fn is_booting() -> bool {
    let output = Command::new("systemctl")
        .arg("is-system-running")
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .output();
    output.is_ok_and(|output| matches!(output.stdout.trim_ascii(), b"initializing" | b"starting"))
}

fn query(words: &[&str], unit: &str) -> io::Result<Output> {
    Command::new("systemctl")
        .args(words)
        .args(["--", unit])
        .env_remove("NOTIFY_SOCKET")
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output()
}

/// Returns whether a unit in this systemd state may already have read its configuration.
/// `activating` counts too, because systemd also reports it for a unit that has run and is waiting
/// to be restarted.
fn has_read_files(state: &str) -> bool {
    matches!(state, "active" | "activating" | "reloading" | "refreshing")
}

/// Reads which `systemctl` commands earlier runs have queued since boot, as `(verb, unit)` pairs.
/// Skips malformed lines.
pub(super) fn load_queued(root: &Path) -> BTreeSet<(String, String)> {
    let text = fs::read_to_string(root.join(QUEUED)).unwrap_or_default();
    text.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}

/// Saves which `systemctl` commands have been queued since boot, as `(verb, unit)` pairs. Later
/// runs of `etcd-cloudinit` read them to avoid repeating a command.
///
/// # Errors
///
/// The file cannot be written.
pub(super) fn save_queued(root: &Path, queued: &BTreeSet<(String, String)>) -> io::Result<()> {
    let line = |(verb, unit): &(String, String)| format!("{}\n", serde_json::json!([verb, unit]));
    let text: String = queued.iter().map(line).collect();
    let spec = FileSpec {
        content: text.as_bytes(),
        mode: 0o644,
        owner: None,
    };

    let target = root.join(QUEUED);
    if !spec.is_current(&target) {
        spec.write(&target)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starting_unit_has_read_its_files() {
        let up = |state: &&str| has_read_files(state);
        let states = [
            "active",
            "reloading",
            "inactive",
            "failed",
            "activating",
            "deactivating",
            "maintenance",
            "",
        ];
        let states: Vec<&str> = states.into_iter().filter(|state| up(state)).collect();
        assert_eq!(states, ["active", "reloading", "activating"]);
    }

    #[test]
    fn queued_commands_are_read_back() {
        let root = tempfile::tempdir().expect("a directory");
        assert_eq!(load_queued(root.path()), BTreeSet::new());
        let queued = BTreeSet::from([(String::from("start"), String::from("a\"b.service"))]);
        save_queued(root.path(), &queued).expect("a file");
        assert_eq!(load_queued(root.path()), queued);
    }
}
