//! Stops the units and announcers whose files are pruned.
//!
//! Other services may rely on a target or a mount, and a mount may hold the files that are being pruned.
//! So such a unit is disabled with the others, but stopped last, and only if nothing uses it any more.

use std::path::Path;

use oxetcd_client::report::report_retirement;
use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::units::is_shared_type;

use super::{Applier, ApplyError};
use crate::hook::install::units::owned_units::{ANNOUNCER, has_systemd, to_service};
use crate::hook::record::state_file::list_passed_hooks;
use crate::systemd::{BusError, UnitState};

/// The reason why a unit stays active.
#[derive(Debug, thiserror::Error)]
enum StopObstacle {
    #[error("{0} depends on it")]
    Dependent(String),
    #[error("a service still has files in {0}")]
    Files(String),
    #[error("its state is unknown: {0}")]
    UnknownState(#[from] BusError),
    #[error(transparent)]
    Stop(#[from] ApplyError),
}

impl Applier {
    /// Stops and disables `unit`, which may already be stopped or removed.
    pub(crate) async fn stop_unit(&self, unit: &str) -> Result<(), ApplyError> {
        if !has_systemd() {
            return Ok(());
        }

        // Use a pattern, because it may match nothing, and also covers a template's instances.
        let (stem, kind) = unit.rsplit_once('.').unwrap_or_default();
        let instances = if stem.ends_with('@') { "*" } else { "" };
        let pattern = format!("{stem}{instances}[.]{kind}");

        self.runner.control("stop", &pattern).await?;
        self.runner
            .call_systemctl(&["reset-failed", "--", &pattern])
            .await?;

        // This fails for a file that is gone or invalid. Such a unit cannot start anyway.
        let disabled = self.runner.call_systemctl(&["disable", "--", unit]).await;
        if unit.starts_with(ANNOUNCER) {
            disabled?;
            if self.plan.is_service()
                && let Some(service) = to_service(unit)
            {
                // Ignore an error, which only leaves a warning in the host's report for an hour.
                let _ = Box::pin(report_retirement(&self.client, service)).await;
            }
        }
        self.log(&format!("stopped {unit}"));
        Ok(())
    }

    /// Disables `units`, and stops those that cannot be shared. Call this before their files are removed.
    pub(crate) async fn begin_unit_removal(&self, units: &[String]) -> Result<(), ApplyError> {
        for unit in units {
            if !is_shared_type(unit) {
                self.stop_unit(unit).await?;
            } else if has_systemd() {
                // This fails for a file that is gone or invalid. Such a unit cannot start anyway.
                let _ = self.runner.call_systemctl(&["disable", "--", unit]).await;
            }
        }
        Ok(())
    }

    /// Stops the rest of `units`, once systemd has forgotten their files. A unit in use only causes a warning.
    pub(crate) async fn finish_unit_removal(&self, units: &[String]) {
        for unit in units {
            if is_shared_type(unit)
                && has_systemd()
                && let Err(reason) = Box::pin(self.stop_if_unused(unit)).await
            {
                self.log(&format!("warning: {unit} stays active: {reason}"));
            }
        }
    }

    /// Removes a unit that a failed change has added. A mount may hide the files that the rollback needs,
    /// so it is stopped at once, even with the units that the rollback starts again.
    pub(crate) async fn remove_added_unit(&self, unit: &str) -> Result<(), ApplyError> {
        self.begin_unit_removal(&[unit.to_owned()]).await?;
        if !is_shared_type(unit) || !has_systemd() {
            return Ok(());
        }

        let is_restarted = |name: &String| {
            let is_listed = self.plan.hook.site_units().contains(name);
            is_listed
                || self.record.site.running_units.contains(name)
                || name.starts_with(ANNOUNCER)
        };
        let checking =
            async { check_dependents(&UnitState::read_patiently(unit).await?, is_restarted).await };
        if let Err(reason) = checking.await {
            self.log(&format!("warning: {unit} stays active: {reason}"));
            return Ok(());
        }
        self.stop_unit(unit).await
    }

    async fn stop_if_unused(&self, unit: &str) -> Result<(), StopObstacle> {
        let state = UnitState::read_patiently(unit).await?;

        // Another file may define the unit now, such as /etc/fstab.
        if !state.is_active() || !state.fragment.is_empty() {
            return Ok(());
        }
        check_dependents(&state, |_| false).await?;
        if !state.mount_point.is_empty() && self.has_files_below(Path::new(&state.mount_point)) {
            return Err(StopObstacle::Files(state.mount_point));
        }

        self.runner.control("stop", unit).await?;
        self.log(&format!("stopped {unit}"));
        Ok(())
    }

    fn has_files_below(&self, mount_point: &Path) -> bool {
        let passed = list_passed_hooks(&self.plan.state);
        let hooks = passed.iter().chain([&*self.plan.hook]);
        let mut dests = hooks.flat_map(Hook::list_dests);
        dests.any(|dest| dest != mount_point && dest.starts_with(mount_point) && dest.exists())
    }
}

/// Fails if the unit's stop would interrupt a unit that `may_stop` does not accept.
async fn check_dependents(
    unit: &UnitState,
    may_stop: impl Fn(&String) -> bool,
) -> Result<(), StopObstacle> {
    let mut dependents = &unit.dependents | &unit.parts;
    if !unit.mount_point.is_empty() {
        // Once a mount has no unit file, `RequiresMountsFor=` only orders its users after it.
        let later = unit.precedes.iter();
        dependents.extend(later.filter(|name| !name.ends_with(".target")).cloned());
    }

    for dependent in dependents {
        if !may_stop(&dependent) && !UnitState::read(&dependent).await?.has_ended() {
            return Err(StopObstacle::Dependent(dependent));
        }
    }
    Ok(())
}
