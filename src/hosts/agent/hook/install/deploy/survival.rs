//! Watches the units that a hook restarts or reloads during a hold, so that a late crash fails the turn
//! even if the hook has no `verify`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::advice::quote;
use oxetcd_hookfile::loaded_units::list_named_units;

use super::ApplyError;
use crate::hook::install::units::owned_units::has_systemd;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::command::Outcome;
use crate::systemd::UnitState;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct SurvivalWatch {
    /// The number of automatic restarts of each unit that was running after the command.
    running: BTreeMap<String, u32>,
    polled_at: Option<Instant>,
}

impl SurvivalWatch {
    /// Fails if a unit has crashed or quit since the first call.
    pub(super) async fn poll(&mut self, plan: &StatePlan) -> Result<(), ApplyError> {
        if self
            .polled_at
            .is_some_and(|time| time.elapsed() < POLL_INTERVAL)
        {
            return Ok(());
        }
        let is_first = self.polled_at.replace(Instant::now()).is_none();

        for unit in read_named_units(plan).await {
            if is_first && unit.is_running() {
                self.running.insert(unit.name.clone(), unit.restarts);
            }

            let restarts = self.running.get(&unit.name);
            if restarts.is_some_and(|restarts| unit.has_crashed_since(*restarts)) {
                let name = &unit.name;
                let reason = format!(
                    "{name} has failed soon after its start or reload; see journalctl -u {}",
                    quote(name)
                );
                return Err(ApplyError::Command(
                    plan.spec.name(),
                    Outcome::NotLoaded(reason),
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether one of the units that `ran_before` the turn is dead, or has just been revived by systemd.
pub(crate) async fn has_lost_unit(plan: &StatePlan, ran_before: &BTreeSet<String>) -> bool {
    let mut units = read_named_units(plan).await;
    units.retain(|unit| ran_before.contains(&unit.name));
    units
        .iter()
        .any(|unit| unit.is_recovering() || unit.has_crashed_since(unit.restarts))
}

/// Reads the units that a hand-written hook restarts or reloads. Returns none if systemd does not report them.
pub(crate) async fn read_named_units(plan: &StatePlan) -> Vec<UnitState> {
    let names = list_named_units(&plan.hook);
    if names.is_empty() || plan.is_service() || !has_systemd() {
        return Vec::new();
    }

    let names = Vec::from_iter(names.iter().map(String::as_str));
    UnitState::read_all(&names).await.unwrap_or_default()
}
