//! Makes the calls of `systemctl` that the unit planner has chosen.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use oxetcd_fleet::rollout::advice::quote;

use crate::hook::install::deploy::runner::{CommandRunner, add_own_limits, to_systemctl};
use crate::hook::install::durability::allow_unmounts;
use crate::hook::install::units::find_units;
use crate::hook::install::units::plan::{Call, UnitVerb};
use crate::hook::plan::units::UnitChange;
use crate::hook::process::command::Outcome;
use crate::systemd::{UnitState, run_systemctl};

/// The time for which the unit of a hand-written hook must survive its start or reload.
const SURVIVAL_TIME: Duration = Duration::from_secs(1);

/// Starts, restarts or reloads the units. systemd must have read their new files.
///
/// Each call of `systemctl` may take `timeout`, and also the time that its units allow themselves.
/// `watched` names the balancers whose reload the caller confirms by their workers, which needs no delay.
pub(crate) async fn activate(
    change: &UnitChange,
    watched: &[String],
    timeout: Option<Duration>,
    runner: &CommandRunner,
) -> Result<(), Outcome> {
    let Some(units) = find_units(change).await else {
        let reason = "systemd does not report the state of the units";
        return Err(Outcome::Lost(reason.to_owned()));
    };
    let calls = change.plan(&units);

    // Clear the start limits, which would block a rollback. This fails for an unloaded unit.
    let names = BTreeSet::from_iter(calls.iter().flat_map(|call| &call.units));
    if !names.is_empty() {
        let mut arguments = vec!["reset-failed", "--"];
        arguments.extend(names.into_iter().map(String::as_str));
        run_systemctl(&arguments).await;
    }

    // The number of automatic restarts of each unit at the end of its call. `reset-failed` has cleared
    // that counter, but a unit in a crash loop can have restarted again since.
    let mut restarts_before = BTreeMap::new();

    for Call { verb, units: names } in &calls {
        let mut arguments = vec![verb.name(), "--"];
        arguments.extend(names.iter().map(String::as_str));

        // systemd also stops and starts the units that follow those of the call.
        let involved = units.iter().filter(|unit| {
            let follows = names.iter().any(|name| unit.follows.contains(name));
            *verb != UnitVerb::Enable && (follows || names.contains(&unit.name))
        });
        let limit = add_own_limits(timeout, involved.clone());

        // systemd restarts a unit that cannot reload.
        let cannot_reload = involved.clone().any(|unit| !unit.can_reload);
        let may_stop = matches!(verb, UnitVerb::Stop | UnitVerb::Restart)
            || (*verb == UnitVerb::Reload && cannot_reload);
        let call = Box::pin(runner.run(to_systemctl(&arguments, limit)));
        let result = if may_stop {
            allow_unmounts(call).await
        } else {
            call.await
        };
        if !change.is_hand_written {
            result?;
            continue;
        }

        result.map_err(|outcome| name_unit(outcome, *verb, names, &units))?;
        for name in names {
            let restarts = UnitState::query(name).await.map_or(0, |unit| unit.restarts);
            restarts_before.insert(name.as_str(), restarts);
        }
    }

    if change.is_hand_written {
        let outcome = Box::pin(confirm_survival(&calls, &units, watched, &restarts_before)).await;
        outcome.require_success()?;
    }
    Ok(())
}

/// Adds the unit to the exit status of a failed call for `names`.
fn name_unit(outcome: Outcome, verb: UnitVerb, names: &[String], units: &[UnitState]) -> Outcome {
    let (&Outcome::Exited(code), [name]) = (&outcome, names) else {
        return outcome;
    };

    let missing = units
        .iter()
        .find(|unit| unit.name == *name && unit.is_missing);
    let cause = match missing {
        Some(unit) => unit.describe_absence(),
        None => format!(
            "cannot {} {name}; see journalctl -u {}",
            verb.name(),
            quote(name)
        ),
    };
    Outcome::ExitedBecause { code, cause }
}

/// Fails if a listed unit dies right after `calls`. `systemctl` succeeds before the program has read its
/// configuration if the unit has `Type=simple`, or if its reload only sends a signal.
async fn confirm_survival(
    calls: &[Call],
    units: &[UnitState],
    watched: &[String],
    restarts_before: &BTreeMap<&str, u32>,
) -> Outcome {
    let is_unconfirmed = |unit: &&UnitState| {
        let is_watched = unit.can_reload && watched.contains(&unit.name);
        let mut unit_calls = calls.iter().filter(|call| call.units.contains(&unit.name));
        unit.is_listed && unit_calls.any(|call| call.verb != UnitVerb::Reload || !is_watched)
    };
    let unconfirmed = Vec::from_iter(units.iter().filter(is_unconfirmed));
    if !unconfirmed.is_empty() {
        tokio::time::sleep(SURVIVAL_TIME).await;
    }

    for unit in unconfirmed {
        let name = &unit.name;
        let Some(state) = UnitState::query(name).await else {
            return Outcome::Lost(format!("systemd does not report the state of {name}"));
        };

        if state.has_crashed_since(restarts_before.get(name.as_str()).map_or(0, |count| *count)) {
            return Outcome::NotLoaded(format!(
                "{name} has failed right after its start or reload; see journalctl -u {}",
                quote(name)
            ));
        }
    }
    Outcome::Exited(0)
}
