//! Leaves a unit in working order if it outlasts the service of a site, as a package's unit does.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use oxetcd_hookfile::schema::site::{find_main_unit, is_announcer_path};

use super::Retirement;
use crate::hook::install::deploy::ApplyError;
use crate::hook::install::units::unit_states::{is_any_down, is_down, list_site_units};
use crate::hook::process::command::Outcome;
use crate::hook::record::site::{UnitBaseline, UnitReversal};

/// The time that a restarted unit gets if the health check may not fit its restored files.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

impl Retirement {
    /// Returns whether an undone change has restarted a unit that is not among the `stopped` ones.
    pub(in crate::hook) fn must_restart(&self, stopped: &[String]) -> bool {
        self.has_undone_restart
            && !self.has_restarted
            && !self.list_outlasting(stopped).is_empty()
            && !self.changes_only_announcers()
    }

    /// Returns whether a unit that ran before the undone change is down.
    pub(in crate::hook) async fn must_start(&self, stopped: &[String]) -> Result<bool, ApplyError> {
        for unit in self.list_outlasting(stopped) {
            if self.has_found_running(unit) && is_down(unit).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lists the units that an undo restarts: those that run, or that ran before the undone change.
    pub(super) async fn list_restarted(
        &self,
        stopped: &[String],
    ) -> Result<Vec<String>, ApplyError> {
        let mut units = Vec::new();
        for unit in self.list_outlasting(stopped) {
            if self.has_found_running(unit) || !is_down(unit).await? {
                units.push(unit.to_owned());
            }
        }
        Ok(units)
    }

    /// Returns the service's unit if it is known to run.
    pub(in crate::hook) async fn find_running_unit(&self) -> Option<String> {
        let unit = self.find_unit()?;
        let is_running = !is_down(unit).await.ok()?;
        is_running.then(|| unit.to_owned())
    }

    pub(in crate::hook) fn was_unit_off(&self) -> bool {
        self.applier.record.site.was_unit_off
    }

    /// Returns what the operator can do about a failure that retries alone may not end.
    pub(in crate::hook) fn advise(&self, error: &ApplyError) -> Option<String> {
        let unit = self.find_unit()?;
        if matches!(error, ApplyError::HookCheck(_)) {
            Some(format!(
                "`check` fails without the service's files, and {unit} keeps running; first apply the service with a `check` that passes without them"
            ))
        } else if matches!(error, ApplyError::Verify(..)) {
            Some(format!(
                "{unit} is unhealthy with its restored files; repair it, or drain this host to let the others restart"
            ))
        } else {
            None
        }
    }

    fn find_unit(&self) -> Option<&str> {
        find_main_unit(list_site_units(&self.plan.hook))
    }

    /// Lists the units of an undone service that are not among the `stopped` ones.
    fn list_outlasting(&self, stopped: &[String]) -> Vec<&str> {
        let units = list_site_units(&self.plan.hook).iter();
        units
            .filter(|unit| self.is_undone_in_site() && !stopped.contains(unit))
            .map(String::as_str)
            .collect()
    }

    /// Returns whether `unit` ran before the service's first change.
    fn has_found_running(&self, unit: &str) -> bool {
        if self.applier.plan.hook.site_unit() == Some(unit) {
            return self.was_running();
        }
        let reversal = self.applier.record.site.reversals.get(unit);
        matches!(reversal, Some(UnitReversal::Restart | UnitReversal::Reload))
    }

    pub(super) fn was_running(&self) -> bool {
        matches!(
            self.applier.record.site.unit_before,
            Some(UnitBaseline::Running | UnitBaseline::Healthy)
        )
    }

    pub(super) fn is_undone_in_site(&self) -> bool {
        self.plan.is_service() && self.target.removals.undone_since.is_some()
    }

    /// Returns whether a site's service keeps all of its own files, as after an adoption or a rename.
    pub(super) fn changes_only_announcers(&self) -> bool {
        if !self.plan.is_service() {
            return false;
        }
        let changed = self.list_changed();
        let has_work = !changed.is_empty() || self.applier.record.site.announcer.is_some();
        has_work && changed.iter().all(|path| is_announcer_path(path))
    }

    /// Waits for the restarted unit, and fails if it is worse off than before the undone change.
    pub(super) async fn wait_for_startup(&mut self) -> Result<(), ApplyError> {
        self.applier.refresh_context();
        let was_healthy = self.applier.record.site.unit_before == Some(UnitBaseline::Healthy);
        let mut limit = self.plan.verify_timeout();
        if !was_healthy {
            limit = limit.min(STARTUP_TIMEOUT);
        }

        let started_at = Instant::now();
        while started_at.elapsed() < limit {
            if self.applier.probe_service().await == Some(true) {
                return Ok(());
            }
            if self.applier.is_ending() {
                return Err(ApplyError::Interrupted);
            }
            sleep(PROBE_INTERVAL).await;
        }

        if was_healthy || self.was_running() && is_any_down(self.find_unit().as_slice()).await? {
            return Err(ApplyError::Verify(limit, Outcome::TimedOut(limit)));
        }
        self.applier.log("warning: the restarted unit fails the health check, which it had not passed before the undone change either");
        Ok(())
    }
}
