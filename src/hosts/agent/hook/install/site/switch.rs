//! Records the state in which a service finds its units, and reverses a failed switch to another unit,
//! which could otherwise keep the service's port.

use std::path::Path;
use std::sync::Arc;

use crate::hook::install::deploy::{Applier, ApplyError};
use crate::hook::install::units::owned_units::has_systemd;
use crate::hook::install::units::unit_states::is_down;
use crate::hook::record::site::{UnitBaseline, UnitReversal};
use crate::hook::record::state_file::RenderRecord;
use crate::hook::record::undo;
use crate::saved_file;
use crate::systemd::{UnitState, reload_daemon, run_systemctl};

impl Applier {
    /// Records the state in which a new service finds its main unit.
    pub(crate) async fn note_unit_baseline(&mut self) -> Result<(), ApplyError> {
        let Some(unit) = self.plan.hook.site_unit() else {
            return Ok(());
        };
        let is_untouched = self.record.has_never_passed() && !self.record.is_command_pending;
        if !is_untouched || self.record.site.unit_before.is_some() || !has_systemd() {
            return Ok(());
        }

        let state = UnitState::read(unit).await?;
        let baseline = if !state.is_active() {
            UnitBaseline::Stopped
        } else if self.plan.withholds() && self.probe_service().await == Some(true) {
            UnitBaseline::Healthy
        } else {
            UnitBaseline::Running
        };
        self.record.site.was_unit_off = state.has_ended() && !starts_at_boot(unit).await;
        self.record.site.unit_before = Some(baseline);
        self.save().await
    }

    /// Records how to reverse the addition of units to the service. Call this before `prepare`,
    /// because installing a package may start its unit.
    pub(crate) async fn note_switch(&mut self) -> Result<(), ApplyError> {
        let plan = Arc::clone(&self.plan);
        let units = plan.hook.site_units();
        let main = Vec::from_iter(plan.hook.site_unit().map(String::from));
        let known = match plan.find_previous(&self.record) {
            Some(previous) if previous.hook.site.is_some() => previous.hook.site_units(),
            // The main unit of a new service has a baseline instead.
            _ if self.record.has_never_passed() => &main,
            Some(_) | None => units,
        };

        for unit in units.iter().filter(|unit| !known.contains(unit)) {
            if !has_systemd() || self.record.site.reversals.contains_key(unit) {
                continue;
            }

            let is_running = !is_down(unit).await?;
            let reversal = if is_running && plan.withholds() {
                UnitReversal::Restart
            } else if is_running {
                UnitReversal::Reload
            } else if run_systemctl(&["is-enabled", "--", unit]).await.is_some() {
                UnitReversal::Stop
            } else {
                UnitReversal::Disable
            };
            self.record.site.reversals.insert(unit.clone(), reversal);
            self.save().await?;
        }
        Ok(())
    }

    /// Returns the units of failed switches to their earlier state. Call this between the
    /// replacement of the files and the command. `index` is that of the latest keys.
    pub(crate) async fn reverse_switches(&self, index: u64) -> Result<(), ApplyError> {
        for (unit, &reversal) in &self.record.site.reversals {
            if self.plan.hook.site_units().contains(unit) {
                continue;
            }
            // A deliberate change leaves the earlier unit running, as its plan has said.
            if has_passed_with(&self.record, unit) && !self.is_last_change_undone(index).await {
                continue;
            }

            // A unit that another service uses must keep running, but not with the failed files.
            let stops = matches!(reversal, UnitReversal::Stop | UnitReversal::Disable);
            let reversal = if stops && is_shared(&self.plan.state, unit) {
                UnitReversal::Restart
            } else {
                reversal
            };

            match self.reverse_switch(unit, reversal).await {
                Ok(()) => {}
                Err(error) if error.is_shutdown() => return Err(error),
                // The service's own unit may work nevertheless.
                Err(error) => self.log(&format!("warning: {error}")),
            }
        }
        Ok(())
    }

    async fn is_last_change_undone(&self, index: u64) -> bool {
        let last = Box::pin(undo::find_for_hook(&self.client, &self.plan, index)).await;
        last.is_some_and(|last| last.is_automatic && last.since <= self.record.index)
    }

    async fn reverse_switch(&self, unit: &str, reversal: UnitReversal) -> Result<(), ApplyError> {
        let verb = match reversal {
            UnitReversal::Disable => return self.stop_unit(unit).await,
            UnitReversal::Stop => "stop",
            UnitReversal::Restart => "restart",
            UnitReversal::Reload => "reload-or-restart",
        };

        if reversal == UnitReversal::Stop {
            self.runner.control(verb, unit).await?;
        } else {
            // The failed change may have had a drop-in.
            reload_daemon().await;
            let units = vec![unit.to_owned()];
            let changed = self.record.site.changed_paths.clone();
            self.restore_units(units, changed, reversal == UnitReversal::Reload)
                .await?;
        }
        self.log(&format!(
            "ran `systemctl {verb} {unit}`, because the switch to that unit has failed"
        ));
        Ok(())
    }
}

async fn starts_at_boot(unit: &str) -> bool {
    // `is-enabled` also succeeds for a static unit, which has nothing to enable.
    let file_state = run_systemctl(&["is-enabled", "--", unit]).await;
    file_state.is_some_and(|state| state.trim() != "static")
}

fn has_passed_with(record: &RenderRecord, unit: &str) -> bool {
    let passed = record.parse_hook();
    passed.is_some_and(|hook| hook.site_units().iter().any(|listed| listed == unit))
}

/// Returns whether another service than the one with the state file `state` uses `unit`.
fn is_shared(state: &Path, unit: &str) -> bool {
    saved_file::list_alike(state)
        .filter(|file| file.file_name() != state.file_name())
        .any(|file| has_passed_with(&RenderRecord::peek(&file), unit))
}
