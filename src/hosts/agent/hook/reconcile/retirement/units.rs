//! Stops the systemd units and announcers whose files are pruned.

use oxetcd_client::report::report_retirement;
use oxetcd_hookfile::schema::file::Hook;

use crate::hook::reconcile::deploy::{Applier, ApplyError};
use crate::hook::reconcile::owned_units::{ANNOUNCER, has_systemd, to_service};
use crate::systemd::{BusError, UnitState};

impl From<BusError> for ApplyError {
    fn from(error: BusError) -> Self {
        Self::Postponed(format!("the state of the units is unknown: {error}"))
    }
}

pub(in crate::hook::reconcile) async fn is_down(unit: &str) -> Result<bool, ApplyError> {
    Ok(!UnitState::read(unit).await?.is_active())
}

pub(crate) async fn is_any_down(units: &[impl AsRef<str>]) -> Result<bool, ApplyError> {
    for unit in units {
        if is_down(unit.as_ref()).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Lists the units of a site's service. A host without systemd has none.
pub(crate) fn list_site_units(hook: &Hook) -> &[String] {
    if has_systemd() {
        hook.site_units()
    } else {
        &[]
    }
}

/// Returns whether there are `units`, and all of them are stopping or have stopped without a failure.
pub(super) async fn are_stopped(units: &[String]) -> Result<bool, ApplyError> {
    for unit in units {
        let state = UnitState::read(unit).await?;
        let is_stopped = matches!(state.active_state.as_str(), "inactive" | "deactivating");
        if !is_stopped || state.result != "success" {
            return Ok(false);
        }
    }
    Ok(!units.is_empty())
}

impl Applier {
    /// Stops and disables `unit`, which may already be stopped or removed.
    pub(in crate::hook::reconcile) async fn stop_unit(&self, unit: &str) -> Result<(), ApplyError> {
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
}
