//! Stops the systemd units and announcers whose files are pruned.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::agent::hook::command::CommandSpec;
use crate::agent::hook::plan::TIMEOUT;
use crate::agent::hook::reconcile::deploy::apply::{ApplyError, Attempt};
use crate::agent::hook::reconcile::loading::{SYSTEMD_MARKER, UNIT_DIRECTORIES};
use crate::agent::unit::{reload_daemon, run_systemctl};

const ANNOUNCER_DIRECTORY: &str = "/etc/etcd/announce.d";
pub(super) const ANNOUNCER: &str = "etcd-announce@";

/// The types of units that are stopped, with the triggers of a service before the service. Mounts,
/// slices and targets are left out, because stopping them also stops other hooks' services.
const STOPPED_TYPES: [&str; 4] = ["timer", "path", "socket", "service"];

pub(super) fn has_systemd() -> bool {
    Path::new(SYSTEMD_MARKER).exists()
}

/// Lists the units that cannot exist without the `pruned` files, in the order in which to stop them.
pub(in crate::agent::hook::reconcile) fn list_owned_units(pruned: &[PathBuf]) -> Vec<String> {
    let is_alias = |file: &Path| {
        let target = file.read_link();
        target.is_ok_and(|target| target.file_name() != file.file_name())
    };
    let files = Vec::from_iter(pruned.iter().filter(|file| !is_alias(file)).cloned());
    select_units(&files, Path::exists)
}

fn select_units(pruned: &[PathBuf], exists: impl Fn(&Path) -> bool) -> Vec<String> {
    let mut units = Vec::new();
    for file in pruned {
        let Some((directory, name)) = file.to_str().and_then(|path| path.rsplit_once('/')) else {
            continue;
        };

        if directory == ANNOUNCER_DIRECTORY
            && let Some(service) = name.strip_suffix(".conf")
        {
            units.push((0, format!("{ANNOUNCER}{service}.service")));
        } else if UNIT_DIRECTORIES.contains(&directory)
            && let Some((_, kind)) = name.rsplit_once('.')
            && let Some(rank) = STOPPED_TYPES.iter().position(|stopped| *stopped == kind)
        {
            // A file that only overrides a package's unit has not created that unit.
            let mut places = UNIT_DIRECTORIES
                .iter()
                .map(|other| Path::new(other).join(name));
            if !places.any(|place| !pruned.contains(&place) && exists(&place)) {
                units.push((rank + 1, name.to_owned()));
            }
        }
    }

    units.sort();
    units.into_iter().map(|(_, unit)| unit).collect()
}

/// Makes systemd forget the `pruned` unit files and drop-ins.
pub(in crate::agent::hook::reconcile) async fn unload_pruned(pruned: &BTreeSet<PathBuf>) {
    let is_unit_file = |file: &PathBuf| {
        UNIT_DIRECTORIES
            .iter()
            .any(|directory| file.starts_with(directory))
    };
    if pruned.iter().any(is_unit_file) && has_systemd() {
        // Ignore a failure, because the hook's command may have more privileges, as with `sudo`.
        reload_daemon().await;
    }
}

/// Returns the service that is no longer announced once `unit` has stopped.
pub(super) fn to_service(unit: &str) -> Option<&str> {
    unit.trim_start_matches(ANNOUNCER).strip_suffix(".service")
}

/// Returns whether systemd shows `unit` with a property, such as `CanReload=yes`.
pub(super) async fn has_property(unit: &str, property: &str) -> Result<bool, ApplyError> {
    let names = "--property=LoadState,ActiveState,CanReload";
    match run_systemctl(&["show", names, "--", unit]).await {
        Some(shown) => Ok(shown.lines().any(|line| line == property)),
        None => Err(ApplyError::Postponed(format!(
            "systemctl does not show the state of {unit}"
        ))),
    }
}

/// Returns a call of `systemctl`. It runs as the user that writes the files, not as the hook's `user`.
pub(super) fn to_systemctl(arguments: &[&str]) -> Arc<CommandSpec> {
    let words = ["systemctl", "--no-ask-password"].iter().chain(arguments);
    Arc::new(CommandSpec {
        words: words.map(OsString::from).collect(),
        environment: Vec::new(),
        user: None,
        json: false,
        timeout: Some(TIMEOUT),
    })
}

impl Attempt {
    /// Stops and disables `units`, which may already be stopped or removed.
    pub(in crate::agent::hook::reconcile) async fn stop_units(
        &self,
        units: &[String],
    ) -> Result<(), ApplyError> {
        if !has_systemd() {
            return Ok(());
        }

        for unit in units {
            // Use a pattern, because it may match nothing, and also covers a template's instances.
            let (stem, kind) = unit.rsplit_once('.').unwrap_or_default();
            let instances = if stem.ends_with('@') { "*" } else { "" };
            let pattern = format!("{stem}{instances}[.]{kind}");

            self.call_systemctl(&["stop", "--", &pattern]).await?;
            self.call_systemctl(&["reset-failed", "--", &pattern])
                .await?;

            // This fails for a file that is gone or invalid. Such a unit cannot start anyway.
            let disabled = self.call_systemctl(&["disable", "--", unit]).await;
            if unit.starts_with(ANNOUNCER) {
                disabled?;
            }
            self.log(&format!("stopped {unit}"));
        }
        Ok(())
    }

    pub(super) async fn call_systemctl(&self, arguments: &[&str]) -> Result<(), ApplyError> {
        let outcome = self.execute(to_systemctl(arguments)).await;
        if outcome.is_success() {
            return Ok(());
        }
        let name = format!("systemctl {}", arguments.join(" "));
        Err(ApplyError::Command(name, outcome))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_created_units_are_stopped_and_their_announcers_first() {
        let pruned = [
            "/etc/systemd/system/api.service",
            "/etc/systemd/system/api.timer",
            "/etc/etcd/announce.d/web.conf",
            "/etc/systemd/system/ssh.service",
            "/etc/systemd/system/nginx.service.d/limits.conf",
            "/etc/systemd/system/multi-user.target.wants/cron.service",
            "/etc/systemd/system/srv.mount",
            "/srv/examples/db.service",
        ];
        let exists = |path: &Path| path == Path::new("/usr/lib/systemd/system/ssh.service");

        assert_eq!(
            select_units(&pruned.map(PathBuf::from), exists),
            ["etcd-announce@web.service", "api.timer", "api.service"]
        );
    }
}
