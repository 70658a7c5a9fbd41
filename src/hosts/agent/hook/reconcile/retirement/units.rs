//! Stops the systemd units and announcers whose files are pruned.

use std::sync::Arc;

use oxetcd_client::report::report_retirement;

use crate::hook::command::CommandSpec;
use crate::hook::plan::TIMEOUT;
use crate::hook::reconcile::deploy::apply::{ApplyError, Attempt};
use crate::hook::reconcile::owned_units::{ANNOUNCER, has_systemd, to_service};
use crate::hook::reconcile::units::{extend_limit, to_systemctl};
use crate::unit::run_systemctl;
use crate::unit_properties::UnitProperties;

/// Returns whether systemd shows `unit` with a property, such as `CanReload=yes`.
pub(super) async fn has_property(unit: &str, property: &str) -> Result<bool, ApplyError> {
    has_any_property(unit, &[property]).await
}

/// Returns whether `unit` has one of `properties`. It asks once, so the state cannot change in between.
pub(super) async fn has_any_property(unit: &str, properties: &[&str]) -> Result<bool, ApplyError> {
    let shown = show(unit).await?;
    Ok(shown.lines().any(|line| properties.contains(&line)))
}

async fn show(unit: &str) -> Result<String, ApplyError> {
    let names = "--property=LoadState,ActiveState,CanReload,Result";
    let shown = run_systemctl(&["show", names, "--", unit]).await;
    shown.ok_or_else(|| {
        ApplyError::Postponed(format!("systemctl does not show the state of {unit}"))
    })
}

pub(in crate::hook::reconcile) async fn is_down(unit: &str) -> Result<bool, ApplyError> {
    let running = ["ActiveState=active", "ActiveState=reloading"];
    Ok(!has_any_property(unit, &running).await?)
}

/// Returns whether there are `units`, and all of them are stopping or have stopped without a failure.
pub(super) async fn are_stopped(units: &[String]) -> Result<bool, ApplyError> {
    for unit in units {
        let shown = show(unit).await?;
        let properties = UnitProperties(&shown);
        let is_stopped = matches!(
            properties.get("ActiveState"),
            Some("inactive" | "deactivating")
        );
        if !is_stopped || properties.get("Result") != Some("success") {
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
