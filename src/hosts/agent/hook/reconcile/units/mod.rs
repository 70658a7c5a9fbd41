//! Brings the units in `reload` or `restart`, of a hook or a site's service, to their new files.
//!
//! - `plan` chooses the calls of `systemctl`. It does no I/O.
//!
//! A site's stored hook also has a `command` that enables and restarts the units. It runs only on a host
//! of release 0.5.0, or without systemd.

pub(super) mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use oxetcd_fleet::rollout::advice::quote;
use oxetcd_hookfile::schema::file::Hook;

pub(super) use self::plan::UnitTurn;
use self::plan::{Call, UnitChange, Verb};
use crate::hook::command::{self, CommandSpec, Input, Outcome};
use crate::hook::plan::TIMEOUT;
use crate::hook::shutdown::Stage;
use crate::systemd::{Activity, UnitState, run_systemctl};

/// The time for which the unit of a hand-written hook must survive its start or reload.
const SURVIVAL_TIME: Duration = Duration::from_secs(1);

/// Starts, restarts or reloads the units. systemd must have read their new files.
///
/// Each call of `systemctl` may take `timeout`, and also the time that its units allow themselves.
/// `watched` names the balancers whose reload the caller confirms by their workers, which needs no delay.
pub(super) async fn activate(
    change: &UnitChange,
    watched: &[String],
    timeout: Option<Duration>,
    input: &Input,
    stage: &watch::Receiver<Stage>,
) -> Outcome {
    let Some(units) = find_units(change).await else {
        return Outcome::Lost(String::from(
            "systemd does not report the state of the units",
        ));
    };
    let calls = change.plan(&units);

    // Clear the start limits, which would block a rollback. This fails for an unloaded unit.
    let names = BTreeSet::from_iter(calls.iter().flat_map(|call| &call.units));
    if !names.is_empty() {
        let mut arguments = vec!["reset-failed", "--"];
        arguments.extend(names.into_iter().map(String::as_str));
        run_systemctl(&arguments).await;
    }

    for Call { verb, units: names } in &calls {
        let mut arguments = vec![verb.name(), "--"];
        arguments.extend(names.iter().map(String::as_str));

        // systemd also stops and starts the units that follow those of the call.
        let involved = units.iter().filter(|unit| {
            let follows = names.iter().any(|name| unit.follows.contains(name));
            *verb != Verb::Enable && (follows || names.contains(&unit.name))
        });
        let limit = add_own_limits(timeout, involved);

        let spec = to_systemctl(&arguments, limit);
        let outcome = Box::pin(command::run(spec, input.clone(), stage.clone())).await;
        if !outcome.is_success() {
            return outcome;
        }
    }

    if change.is_hand_written {
        return Box::pin(confirm_survival(&calls, &units, watched)).await;
    }
    Outcome::Exited(0)
}

/// Fails if a listed unit dies right after `calls`. `systemctl` succeeds before the program has read its
/// configuration if the unit has `Type=simple`, or if its reload only sends a signal.
async fn confirm_survival(calls: &[Call], units: &[UnitState], watched: &[String]) -> Outcome {
    let is_unconfirmed = |unit: &&UnitState| {
        let is_watched = unit.can_reload && watched.contains(&unit.name);
        let mut unit_calls = calls.iter().filter(|call| call.units.contains(&unit.name));
        unit.is_listed && unit_calls.any(|call| call.verb != Verb::Reload || !is_watched)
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

        // Some daemons reject their configuration with exit status 0.
        let must_stay_up = !unit.is_oneshot && unit.triggered_by.is_empty();
        let has_quit = must_stay_up && state.is_stopped() && !state.was_stop_requested;
        if state.has_died() || state.restarts > 0 || has_quit {
            return Outcome::NotLoaded(format!(
                "{name} has failed right after its start or reload; see journalctl -u {}",
                quote(name)
            ));
        }
    }
    Outcome::Exited(0)
}

/// Returns whether the first turn of `hook` may restart or reload a unit that is running.
pub(super) async fn has_running_unit(hook: &Hook) -> bool {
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
    calls.retain(|call| call.verb == Verb::Reload);

    units.retain(|unit| {
        let is_planned = calls.iter().any(|call| call.units.contains(&unit.name));
        is_planned && unit.can_reload && unit.activity == Activity::Active
    });
    units.into_iter().map(|unit| unit.name).collect()
}

/// Returns a warning for each unit of a hand-written hook that would not be reloaded or restarted now.
pub async fn warn_of_units(hook: &Hook) -> Vec<String> {
    let Some(action) = &hook.turn.unit_action else {
        return Vec::new();
    };

    let names = Vec::from_iter(action.units.iter().map(String::as_str));
    let mut warnings = Vec::new();
    for unit in UnitState::read_all(&names).await.unwrap_or_default() {
        let name = &unit.name;
        if unit.is_missing {
            warnings.push(format!(
                "this host has no unit {name}; install it, or correct the name"
            ));
        } else if action.reloads && is_reload_futile(name, hook) {
            warnings.push(format!(
                "a reload of {name} does not read its configuration; write `restart`"
            ));
        } else if unit.is_turned_off() && unit.is_oneshot {
            warnings.push(format!("{name} is an inactive oneshot unit, so the hook does not run it; write `once: true` and `command: systemctl start {name}`"));
        } else if unit.is_turned_off() && hook.verify.is_some() {
            let stopped = describe_stopped(name);
            warnings.push(format!(
                "{stopped}; until then `verify` may fail, which halts a rollout"
            ));
        } else if unit.is_turned_off() {
            warnings.push(describe_stopped(name));
        } else if action.reloads && !unit.can_reload {
            warnings.push(format!("{name} cannot reload, so each change restarts it; write `restart` if that is intended"));
        }
    }
    warnings
}

/// Returns whether `unit` is known to ignore a file of `hook` at a reload. systemd cannot tell that.
fn is_reload_futile(unit: &str, hook: &Hook) -> bool {
    // On SIGHUP, dnsmasq reads only its lists of hosts and servers: dnsmasq(8).
    let is_configuration =
        |dest: PathBuf| dest.starts_with("/etc/dnsmasq.d") || dest.starts_with("/etc/dnsmasq.conf");
    unit == "dnsmasq.service" && hook.list_dests().map(PathBuf::from).any(is_configuration)
}

pub(super) fn describe_stopped(unit: &str) -> String {
    format!(
        "{unit} is stopped, and the hook does not start it; to run it, use systemctl start {}",
        quote(unit)
    )
}

/// Returns a call of `systemctl`. It runs as the user that writes the files, not as the hook's `user`.
pub(super) fn to_systemctl(arguments: &[&str], timeout: Option<Duration>) -> Arc<CommandSpec> {
    let words = ["systemctl", "--no-ask-password"].iter().chain(arguments);
    Arc::new(CommandSpec {
        words: words.map(OsString::from).collect(),
        environment: Vec::new(),
        user: None,
        json: false,
        timeout,
    })
}

/// Returns `timeout` plus the time that the units with these names or patterns may take.
pub(super) async fn extend_limit(timeout: Duration, names: &[&str]) -> Option<Duration> {
    let units = UnitState::read_all(names).await.unwrap_or_default();
    add_own_limits(Some(timeout), &units)
}

fn add_own_limits<'u>(
    timeout: Option<Duration>,
    units: impl IntoIterator<Item = &'u UnitState>,
) -> Option<Duration> {
    let mut limits = units.into_iter().map(|unit| unit.time_limit);
    limits.try_fold(timeout?, |sum, limit| sum.checked_add(limit?))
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

/// Returns the call that stops, restarts or reloads `units`, with enough time for their own limits.
pub(super) async fn to_unit_call(verb: &str, units: &[&str]) -> Arc<CommandSpec> {
    let limit = extend_limit(TIMEOUT, units).await;
    to_systemctl(&[&[verb, "--"], units].concat(), limit)
}
