//! Gives the units that a command restarts or reloads the guards of the settings `restart` and `reload`.

use std::collections::BTreeMap;

use oxetcd_hookfile::loaded_units::LoadedUnit;

use super::units::{clear_start_limits, confirm_survival};
use crate::hook::install::deploy::runner::{CommandRunner, to_systemctl};
use crate::hook::install::units::owned_units::has_systemd;
use crate::hook::plan::units::UnitChange;
use crate::hook::process::command::{CommandSpec, Outcome};
use crate::systemd::UnitState;

/// The units that a command is about to restart or reload, each with its state before the command.
pub(crate) struct CommandUnits(Vec<(LoadedUnit, UnitState)>);

impl CommandUnits {
    /// Reads the state of `units`. Leaves out those that systemd does not report.
    pub(crate) async fn read(units: &[LoadedUnit]) -> Self {
        let mut found = Vec::new();
        for unit in units {
            if has_systemd()
                && !unit.is_pattern()
                && let Ok(state) = UnitState::read(&unit.name).await
            {
                found.push((unit.clone(), state));
            }
        }
        Self(found)
    }

    /// Fails if a unit dies right after the command. `watched` names the balancers whose reload the caller
    /// confirms by their workers.
    pub(crate) async fn confirm(&self, watched: &[String]) -> Result<(), Outcome> {
        let mut restarts = BTreeMap::new();
        for (unit, before) in &self.0 {
            let is_watched =
                !unit.is_restarted && before.is_active() && watched.contains(&before.name);
            if !is_watched
                && let Some(after) = UnitState::query(&unit.name).await
                && is_meant_to_run(unit, before, &after)
            {
                restarts.insert(unit.name.as_str(), after.restarts);
            }
        }
        confirm_survival(&restarts).await
    }
}

/// Runs the command `spec` of a state hook, which restarts or reloads `units`. systemd must have read their new
/// files, and the caller enforces the timeout.
pub(super) async fn run_with_guards(
    spec: CommandSpec,
    units: &[LoadedUnit],
    change: &UnitChange,
    watched: &[String],
    runner: &CommandRunner,
) -> Result<(), Outcome> {
    let units = runner
        .supervise(None, Box::pin(CommandUnits::read(units)))
        .await?;
    let states = Vec::from_iter(units.0.iter().map(|(_, before)| before));
    if !states.is_empty() && states.iter().all(|unit| change.has_removed(unit)) {
        return Ok(());
    }

    let loaded = states.iter().filter(|unit| !unit.is_missing);
    clear_start_limits(loaded.map(|unit| unit.name.as_str())).await;

    // A reload fails for a unit that is down. Ignore a failed start, because the command may remove its cause.
    for (unit, before) in &units.0 {
        if !unit.is_started && needs_start(unit, before, change) {
            let _ = call("start", before, runner).await;
        }
    }

    runner.run(spec).await?;

    for (unit, before) in &units.0 {
        let Some(after) = UnitState::query(&unit.name).await else {
            continue;
        };

        // The command may have skipped its call, and the cleared start limit would then hide the crash.
        let is_left_down = needs_start(unit, before, change) && after.is_turned_off();
        let has_old_process =
            before.is_running() && after.is_running() && after.started_at == before.started_at;
        if is_left_down {
            call("start", before, runner).await?;
        } else if !unit.is_restarted && has_old_process && change.needs_new_process(before) {
            call("restart", before, runner).await?;
        }
    }
    runner
        .supervise(None, Box::pin(units.confirm(watched)))
        .await?
}

async fn call(verb: &str, unit: &UnitState, runner: &CommandRunner) -> Result<(), Outcome> {
    runner
        .run(to_systemctl(&[verb, "--", &unit.name], None))
        .await
}

/// Returns whether `unit` is down although nobody has stopped it on purpose.
fn needs_start(unit: &LoadedUnit, before: &UnitState, change: &UnitChange) -> bool {
    let may_be_down = unit.may_be_stopped || before.is_oneshot || before.is_missing;
    !before.is_running() && !may_be_down && !change.leaves_stopped(before)
}

/// Returns whether `unit` must keep running, judging by its states before and after the command.
fn is_meant_to_run(unit: &LoadedUnit, before: &UnitState, after: &UnitState) -> bool {
    if after.is_missing || unit.may_be_stopped && after.is_turned_off() {
        return false;
    }
    before.is_running() || after.is_running() || after.started_at > before.started_at
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNNING: &str = "ActiveState=active,InactiveExitTimestampMonotonic=1";
    const STOPPED: &str = "ActiveState=inactive";
    const FAILED: &str = "ActiveState=failed,Result=exit-code,InactiveExitTimestampMonotonic=1";
    const FAILED_AGAIN: &str =
        "ActiveState=failed,Result=exit-code,InactiveExitTimestampMonotonic=2";

    #[test]
    fn only_a_unit_that_ran_or_was_started_must_survive() {
        for (before, after, may_be_stopped, expected) in [
            (RUNNING, RUNNING, false, true),
            (RUNNING, FAILED_AGAIN, false, true),
            (RUNNING, STOPPED, false, true),
            (RUNNING, STOPPED, true, false),
            (RUNNING, FAILED_AGAIN, true, true),
            (STOPPED, RUNNING, false, true),
            (STOPPED, FAILED, false, true),
            (STOPPED, STOPPED, false, false),
            (FAILED, FAILED, false, false),
            (FAILED, FAILED_AGAIN, false, true),
        ] {
            let unit = LoadedUnit {
                may_be_stopped,
                ..LoadedUnit::default()
            };
            let found = is_meant_to_run(&unit, &UnitState::parse(before), &UnitState::parse(after));
            assert_eq!(found, expected, "{before} -> {after}, {may_be_stopped}");
        }
    }
}
