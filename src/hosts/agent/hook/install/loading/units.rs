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
pub(crate) const SURVIVAL_TIME: Duration = Duration::from_secs(1);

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

    let names = BTreeSet::from_iter(calls.iter().flat_map(|call| &call.units));
    clear_start_limits(names.into_iter().map(String::as_str)).await;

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

    let is_unconfirmed = |unit: &UnitState| {
        let is_watched = unit.can_reload && watched.contains(&unit.name);
        let mut unit_calls = calls.iter().filter(|call| call.units.contains(&unit.name));
        unit.is_listed && unit_calls.any(|call| call.verb != UnitVerb::Reload || !is_watched)
    };
    restarts_before.retain(|name, _| {
        units
            .iter()
            .any(|unit| unit.name == *name && is_unconfirmed(unit))
    });
    Box::pin(confirm_survival(&restarts_before)).await
}

/// Clears the start limits of `units`, which would block a rollback. This fails for an unloaded unit.
pub(super) async fn clear_start_limits(units: impl Iterator<Item = &str>) {
    let units = Vec::from_iter(units);
    if !units.is_empty() {
        run_systemctl(&[&["reset-failed", "--"], &units[..]].concat()).await;
    }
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

/// Fails if a unit dies right after its start or reload. `systemctl` succeeds before the program has read its
/// configuration if the unit has `Type=simple`, or if its reload only sends a signal.
///
/// `restarts_before` has the units, each with its number of automatic restarts so far.
pub(super) async fn confirm_survival(restarts_before: &BTreeMap<&str, u32>) -> Result<(), Outcome> {
    if !restarts_before.is_empty() {
        tokio::time::sleep(SURVIVAL_TIME).await;
    }

    for (name, restarts) in restarts_before {
        let Some(state) = UnitState::query(name).await else {
            return Err(Outcome::Lost(format!(
                "systemd does not report the state of {name}"
            )));
        };

        if state.has_crashed_since(*restarts) {
            return Err(Outcome::NotLoaded(format!(
                "{name} has failed right after its start or reload; see journalctl -u {}",
                quote(name)
            )));
        }
    }
    Ok(())
}
