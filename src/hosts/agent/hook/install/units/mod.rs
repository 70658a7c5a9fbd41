//! Finds the units that a change of a hook or a site's service concerns. `loading` activates them.
//!
//! - `plan` chooses the calls of `systemctl`. It does no I/O.
//! - `owned_units` finds the units that cannot exist without a hook's files.
//! - `unit_files` makes systemd read changed unit files.
//! - `unit_states` reads whether units are running.
//!
//! A site's stored hook also has a `command` that enables and restarts the units. It runs only on a host
//! without systemd.

pub(crate) mod owned_units;
pub(crate) mod plan;
#[cfg(test)]
mod tests;
pub(crate) mod unit_files;
pub(crate) mod unit_states;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::schema::file::Hook;

use self::owned_units::is_created_by;
use self::plan::UnitVerb;
use crate::hook::plan::units::UnitChange;
use crate::systemd::UnitState;

/// Returns whether the first turn of `hook` may restart or reload a unit that is running.
pub(crate) async fn has_running_unit(hook: &Hook) -> bool {
    if hook.site_units().is_empty() {
        return false;
    }

    let paths: BTreeSet<PathBuf> = hook.list_dests().map(PathBuf::from).collect();
    let change = UnitChange {
        listed: hook.site_units().to_vec(),
        shipped: paths.clone(),
        changed: paths,
        ..UnitChange::default()
    };
    let Some(units) = find_units(&change).await else {
        return true;
    };

    let mut running = units.iter().filter(|unit| unit.is_running());
    running.any(|unit| unit.is_listed || change.changes(unit))
}

/// Lists the units that a reload of a site's service concerns, except those that it would start or restart.
pub(super) async fn list_reloadable(hook: &Hook) -> Vec<String> {
    let change = UnitChange {
        listed: hook.site_units().to_vec(),
        reloads: true,
        ..UnitChange::default()
    };
    let mut units = find_units(&change).await.unwrap_or_default();
    let mut calls = change.plan(&units);
    calls.retain(|call| call.verb == UnitVerb::Reload);

    units.retain(|unit| {
        let is_planned = calls.iter().any(|call| call.units.contains(&unit.name));
        is_planned && unit.can_reload && unit.is_active()
    });
    units.into_iter().map(|unit| unit.name).collect()
}

/// Returns a warning for each unit of a hand-written hook that would not be reloaded or restarted now.
pub async fn warn_of_units(hook: &Hook) -> Vec<String> {
    let Some(action) = &hook.turn.unit_action else {
        return Vec::new();
    };

    let names = Vec::from_iter(action.units.iter().map(String::as_str));
    let dests = BTreeSet::from_iter(hook.list_dests().map(PathBuf::from));
    let mut warnings = Vec::new();
    for unit in UnitState::read_all(&names).await.unwrap_or_default() {
        let name = &unit.name;
        if unit.is_missing {
            if !is_created_by(&unit, &dests, Path::exists) {
                warnings.push(unit.describe_absence());
            }
        } else if unit.is_turned_off() && !unit.is_oneshot && hook.verify.is_some() {
            let stopped = unit.describe_absence();
            warnings.push(format!(
                "{stopped}; until then `verify` may fail, which halts a rollout"
            ));
        } else if unit.is_turned_off() {
            warnings.push(unit.describe_absence());
        } else if action.reloads && !unit.can_reload {
            warnings.push(format!("{name} cannot reload, so each change restarts it; write `restart` if that is intended"));
        }
    }
    warnings
}

/// Returns the listed units in their order, and then the other units that the change concerns.
pub(super) async fn find_units(change: &UnitChange) -> Option<Vec<UnitState>> {
    let mut units: Vec<UnitState> = Vec::new();
    for name in &change.listed {
        let mut unit = UnitState::read_patiently(name).await.ok()?;

        // An alias may name a unit that is already listed.
        if !units.iter().any(|known| known.name == unit.name) {
            unit.is_listed = true;
            units.push(unit);
        }
    }

    let mut seen = BTreeSet::from_iter(units.iter().map(|unit| unit.name.clone()));
    loop {
        let names = Vec::from_iter(change.list_neighbors(&units).difference(&seen).cloned());
        if names.is_empty() {
            return Some(units);
        }

        let found = UnitState::read_all(&Vec::from_iter(names.iter().map(String::as_str)))
            .await
            .ok()?;
        seen.extend(names);
        for unit in found {
            if change.concerns(&unit, &units) {
                units.push(unit);
            }
        }
    }
}
