//! Makes systemd read the unit files and drop-ins that a hook has written or restored.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::units::{self, UnitFile};

use crate::hook::output::signature;
use crate::hook::plan::units::UnitFiles;
use crate::systemd::{UnitState, reload_daemon};

impl UnitFiles {
    /// Runs `daemon-reload` if a unit file among `dests` has changed. Returns the units that are
    /// left for the hook's `command` to load.
    pub(crate) async fn load(&self, dests: &[PathBuf], command: &[String]) -> BTreeSet<String> {
        if reloads_daemon_first(command) {
            return list_units(dests);
        }

        // A file in another directory matters only if it is linked, which systemd knows.
        let (installed, others): (Vec<_>, Vec<_>) = dests
            .iter()
            .cloned()
            .partition(|dest| units::needs_daemon_reload(dest));
        let present = signature(&installed);
        let has_changed = present != *self.0.lock().await;
        if !has_changed && find_stale(&list_units(&others)).await.is_none() {
            return BTreeSet::new();
        }

        // Do not fail yet, because the command may have more privileges, as with `sudo`.
        if !reload_daemon().await {
            return list_units(dests);
        }
        *self.0.lock().await = present;
        BTreeSet::new()
    }
}

pub(crate) async fn find_stale(units: &BTreeSet<String>) -> Option<&str> {
    for unit in units {
        // While any `systemctl enable` is under way, newer releases of systemd call every unit
        // stale. That says nothing about this unit's files.
        if is_stale(unit).await && !is_stale("basic.target").await && is_stale(unit).await {
            return Some(unit);
        }
    }
    None
}

async fn is_stale(unit: &str) -> bool {
    let state = UnitState::read(unit).await;
    state.is_ok_and(|state| state.needs_daemon_reload)
}

/// Returns whether a command runs `daemon-reload` before it starts anything. Such a command may
/// first stop its service with the old unit.
fn reloads_daemon_first(command: &[String]) -> bool {
    let uses_units =
        |word: &&String| word.contains("start") || word.contains("reload") || *word == "--now";
    command
        .iter()
        .find(uses_units)
        .is_some_and(|word| word == "daemon-reload")
}

fn list_units(dests: &[PathBuf]) -> BTreeSet<String> {
    dests.iter().filter_map(|dest| to_unit(dest)).collect()
}

/// Returns the unit that a unit file or a drop-in belongs to. A template is not a unit.
fn to_unit(file: &Path) -> Option<String> {
    let file = UnitFile::parse(file)?;
    (!file.is_for_several()).then_some(file.unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_files_and_drop_ins_name_their_unit() {
        for (file, expected) in [
            ("/etc/systemd/system/api.service", Some("api.service")),
            ("/opt/api/api.v2.timer", Some("api.v2.timer")),
            (
                "/run/systemd/system/a@1.socket.d/x.conf",
                Some("a@1.socket"),
            ),
            ("/etc/systemd/system/a@.service", None),
            ("/etc/nginx/conf.d/web.conf", None),
            ("/etc/web.env", None),
        ] {
            assert_eq!(to_unit(Path::new(file)).as_deref(), expected, "{file}");
        }
    }

    #[test]
    fn a_late_daemon_reload_does_not_count() {
        for (command, expected) in [
            (
                "systemctl stop a systemctl daemon-reload systemctl start a",
                true,
            ),
            ("systemctl restart a systemctl daemon-reload", false),
            ("systemctl reload a systemctl daemon-reload", false),
            ("/opt/deploy", false),
        ] {
            let words = Vec::from_iter(command.split(' ').map(String::from));
            assert_eq!(reloads_daemon_first(&words), expected, "{command}");
        }
    }
}
