//! Removes the targets and mounts that a site's service has created.
//!
//! Other services may rely on such a unit, and a mount may hold the files that are being pruned. So it
//! is disabled with the other units, but stopped last, and only if nothing uses it any more.

use std::path::Path;

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::units::is_shared_type;

use super::units::{has_any_property, to_unit_call};
use crate::hook::reconcile::deploy::apply::{ApplyError, Attempt};
use crate::hook::reconcile::owned_units::{ANNOUNCER, has_systemd};
use crate::hook::reconcile::storage::record::list_passed_hooks;
use crate::unit::{SLOW_TIMEOUT, run_systemctl_within};
use crate::unit_properties::UnitProperties;

/// The properties that name the units which systemd would stop together with a unit.
const DEPENDENTS: [&str; 3] = ["RequiredBy", "BoundBy", "ConsistsOf"];

/// The reason why a unit stays active.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("{0} depends on it")]
    Dependent(String),
    #[error("a service still has files in {0}")]
    Files(String),
    #[error("systemctl does not show its state")]
    UnknownState,
    #[error(transparent)]
    Stop(#[from] ApplyError),
}

impl Attempt {
    /// Disables `units`, and stops those that cannot be shared. Call this before their files are removed.
    pub(in crate::hook::reconcile) async fn begin_unit_removal(
        &self,
        units: &[String],
    ) -> Result<(), ApplyError> {
        for unit in units {
            if !is_shared_type(unit) {
                self.stop_units(std::slice::from_ref(unit)).await?;
            } else if has_systemd() {
                // This fails for a file that is gone or invalid. Such a unit cannot start anyway.
                let _ = self.call_systemctl(&["disable", "--", unit]).await;
            }
        }
        Ok(())
    }

    /// Stops the rest of `units`, once systemd has forgotten their files. A unit in use only causes a warning.
    pub(in crate::hook::reconcile) async fn finish_unit_removal(&self, units: &[String]) {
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
    pub(in crate::hook::reconcile) async fn remove_added_unit(
        &self,
        unit: &str,
    ) -> Result<(), ApplyError> {
        let units = [unit.to_owned()];
        self.begin_unit_removal(&units).await?;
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
            async { check_dependents(UnitProperties(&show(unit).await?), is_restarted).await };
        if let Err(reason) = checking.await {
            self.log(&format!("warning: {unit} stays active: {reason}"));
            return Ok(());
        }
        self.stop_units(&units).await
    }

    async fn stop_if_unused(&self, unit: &str) -> Result<(), Obstacle> {
        let shown = show(unit).await?;
        let properties = UnitProperties(&shown);

        // Another file may define the unit now, such as /etc/fstab.
        if !properties.is_active() || !properties.text("FragmentPath").is_empty() {
            return Ok(());
        }
        check_dependents(properties, |_| false).await?;
        if let Some(mount_point) = properties.get("Where")
            && self.has_files_below(Path::new(mount_point))
        {
            return Err(Obstacle::Files(mount_point.to_owned()));
        }

        self.run_call(to_unit_call("stop", &[unit]).await).await?;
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

async fn show(unit: &str) -> Result<String, Obstacle> {
    let names = format!(
        "--property=ActiveState,FragmentPath,Where,Before,{}",
        DEPENDENTS.join(",")
    );
    let shown = run_systemctl_within(SLOW_TIMEOUT, &["show", &names, "--", unit]).await;
    shown.ok_or(Obstacle::UnknownState)
}

/// Fails if the unit's stop would interrupt a unit that `may_stop` does not accept.
async fn check_dependents(
    properties: UnitProperties<'_>,
    may_stop: impl Fn(&String) -> bool,
) -> Result<(), Obstacle> {
    let mut dependents = Vec::from_iter(DEPENDENTS.iter().flat_map(|name| properties.list(name)));
    if properties.get("Where").is_some() {
        // Once a mount has no unit file, `RequiresMountsFor=` only orders its users after it.
        let later = properties.list("Before").into_iter();
        dependents.extend(later.filter(|name| !name.ends_with(".target")));
    }

    let stopped = ["ActiveState=inactive", "ActiveState=failed"];
    for dependent in dependents {
        if !may_stop(&dependent)
            && !has_any_property(&dependent, &stopped)
                .await
                .unwrap_or(false)
        {
            return Err(Obstacle::Dependent(dependent));
        }
    }
    Ok(())
}
