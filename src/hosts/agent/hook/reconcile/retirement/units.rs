//! Stops the systemd units and announcers whose files are pruned.

use std::sync::Arc;

use oxetcd_client::report::report_retirement;

use crate::hook::command::CommandSpec;
use crate::hook::plan::TIMEOUT;
use crate::hook::reconcile::deploy::apply::{ApplyError, Attempt};
use crate::hook::reconcile::owned_units::{ANNOUNCER, has_systemd, to_service};
use crate::hook::reconcile::units::{extend_limit, to_systemctl};
use crate::systemd::{BusError, UnitState};

impl From<BusError> for ApplyError {
    fn from(error: BusError) -> Self {
        Self::Postponed(format!("the state of the units is unknown: {error}"))
    }
}

pub(in crate::hook::reconcile) async fn is_down(unit: &str) -> Result<bool, ApplyError> {
    Ok(!UnitState::read(unit).await?.is_active())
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

/// Returns the call that stops, restarts or reloads `units`, with enough time for their own limits.
pub(in crate::hook::reconcile) async fn to_unit_call(
    verb: &str,
    units: &[&str],
) -> Arc<CommandSpec> {
    let limit = extend_limit(TIMEOUT, units).await;
    to_systemctl(&[&[verb, "--"], units].concat(), limit)
}

impl Attempt {
    /// Stops and disables `units`, which may already be stopped or removed.
    pub(in crate::hook::reconcile) async fn stop_units(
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

            self.run_call(to_unit_call("stop", &[&pattern]).await)
                .await?;
            self.call_systemctl(&["reset-failed", "--", &pattern])
                .await?;

            // This fails for a file that is gone or invalid. Such a unit cannot start anyway.
            let disabled = self.call_systemctl(&["disable", "--", unit]).await;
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
        }
        Ok(())
    }

    pub(in crate::hook::reconcile) async fn call_systemctl(
        &self,
        arguments: &[&str],
    ) -> Result<(), ApplyError> {
        self.run_call(to_systemctl(arguments, Some(TIMEOUT))).await
    }

    pub(in crate::hook::reconcile) async fn run_call(
        &self,
        call: Arc<CommandSpec>,
    ) -> Result<(), ApplyError> {
        let outcome = self.execute(Arc::clone(&call)).await;
        if outcome.is_success() {
            return Ok(());
        }

        let words = call
            .words
            .iter()
            .filter(|word| *word != "--no-ask-password");
        let name = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
        Err(ApplyError::Command(name, outcome))
    }
}
