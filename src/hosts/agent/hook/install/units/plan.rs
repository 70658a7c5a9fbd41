//! Chooses the calls of `systemctl` that give a service's units their changed files. This module does no I/O.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use oxetcd_hookfile::loaded_units::is_ignored_at_reload;
use oxetcd_hookfile::units::UnitFile;

use super::owned_units::ANNOUNCER;
use crate::hook::plan::units::{UnitChange, UnitTurn};
use crate::systemd::{Activity, UnitState};

/// The units that systemd makes every service require. No change concerns them, and a query for them
/// would delay each turn.
const IMPLICIT_DEPENDENCIES: [&str; 2] = ["sysinit.target", "system.slice"];

impl UnitTurn {
    /// Returns the command line that the turn amounts to, if it reloads the units.
    pub(crate) fn describe_reload(&self) -> Option<Vec<String>> {
        let command = ["systemctl", UnitVerb::Reload.name()].map(String::from);
        let words = command.into_iter().chain(self.change.listed.clone());
        self.change.reloads.then(|| words.collect())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnitVerb {
    Enable,
    Stop,
    /// Starts a unit, or waits for the restart that systemd has passed on to it.
    Start,
    Restart,
    /// Reloads a unit. It restarts one that cannot reload, and starts a stopped one.
    Reload,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Call {
    pub(crate) verb: UnitVerb,
    pub(crate) units: Vec<String>,
}

impl UnitVerb {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Enable => "enable",
            Self::Stop => "stop",
            Self::Start => "start",
            Self::Restart => "restart",
            Self::Reload => "reload-or-restart",
        }
    }
}

impl UnitChange {
    /// Lists the units that are related to `units`, among which [`Self::concerns`] selects.
    pub(crate) fn list_neighbors(&self, units: &[UnitState]) -> BTreeSet<String> {
        let mut names = BTreeSet::from_iter(self.ran_before.union(&self.droppable));
        for unit in units {
            names.extend(&unit.parts);
            if unit.is_listed || self.ships(unit) {
                let is_explicit = |name: &&String| !IMPLICIT_DEPENDENCIES.contains(&name.as_str());
                names.extend(unit.wants.iter().filter(is_explicit));
                names.extend(&unit.triggered_by);
                names.extend(unit.triggers.iter().filter(|name| unit.listens_for(name)));
            }
            // Most of the system requires a mount, a slice or a target.
            if unit.is_a("service") || unit.is_a("socket") {
                names.extend(&unit.dependents);
            }
        }

        // The turn starts an announcer itself, after the service.
        names.retain(|name| !name.starts_with(ANNOUNCER));
        names.into_iter().cloned().collect()
    }

    /// Returns whether the change may restart `unit`, which is a neighbor of the `known` units.
    pub(crate) fn concerns(&self, unit: &UnitState, known: &[UnitState]) -> bool {
        let is_affected_by =
            |other: &UnitState| unit.follows.contains(&other.name) || other.listens_for(&unit.name);
        let has_run = self.ran_before.contains(&unit.name);
        let is_installed = !unit.fragment.is_empty();
        self.ships(unit) || is_installed && (has_run || known.iter().any(is_affected_by))
    }

    /// Returns the calls for `units`, which begin with the listed ones.
    pub(crate) fn plan(&self, units: &[UnitState]) -> Vec<Call> {
        let mut units = units.to_vec();
        units.retain(|unit| !self.leaves_stopped(unit));

        // Stop the dropped parts first, because systemd would restart them with their owner.
        let (dropped, units): (Vec<_>, Vec<_>) = units
            .into_iter()
            .partition(|unit| self.droppable.contains(&unit.name) && !unit.is_wanted);

        let enabled = units.iter().filter(|unit| self.needs_enabling(unit));
        let stopped = self.list_stops(&units);
        let mut calls = vec![
            to_call(UnitVerb::Enable, enabled),
            to_call(
                UnitVerb::Stop,
                dropped.iter().chain(stopped.iter().copied()),
            ),
        ];
        calls.retain(|call| !call.units.is_empty());

        // Only start a unit that has been stopped or restarted with another, so that it restarts once.
        let mut interrupted = BTreeSet::from_iter(stopped.iter().map(|unit| &unit.name));
        for unit in sort(&units) {
            let has_followed =
                unit.is_running() && unit.follows.iter().any(|name| interrupted.contains(name));
            let verb = if interrupted.contains(&unit.name) || has_followed {
                (unit.is_listed || may_start_unasked(unit)).then_some(UnitVerb::Start)
            } else {
                self.choose_verb(unit, &units)
            };

            if unit.is_running() && matches!(verb, Some(UnitVerb::Start | UnitVerb::Restart)) {
                interrupted.insert(&unit.name);
            }
            calls.extend(verb.map(|verb| to_call(verb, [unit])));
        }
        calls
    }

    /// Lists the active units that the planned calls stop or restart.
    pub(crate) fn list_interrupted<'u>(&self, units: &'u [UnitState]) -> Vec<&'u UnitState> {
        let calls = self.plan(units);
        let is_interrupted = |unit: &&UnitState| {
            let mut calls = calls.iter().filter(|call| call.units.contains(&unit.name));
            unit.activity == Activity::Active
                && calls.any(|call| match call.verb {
                    UnitVerb::Stop | UnitVerb::Restart => true,
                    UnitVerb::Reload => unit.is_a("service") && !unit.can_reload,
                    UnitVerb::Enable | UnitVerb::Start => false,
                })
        };
        units.iter().filter(is_interrupted).collect()
    }

    /// Lists the unlisted parts that a listed unit wants, if the change may edit its dependencies.
    pub(crate) fn list_droppable(&self, units: &[UnitState]) -> BTreeSet<String> {
        let mut parts = BTreeSet::new();
        for owner in units.iter().filter(|unit| unit.is_listed) {
            let mut directories = self
                .changed
                .iter()
                .filter_map(|path| path.parent()?.file_stem());
            let changes_links = directories.any(|stem| stem == owner.name.as_str());
            if self.changes(owner) || changes_links {
                parts.extend(owner.wants.intersection(&owner.parts).cloned());
            }
        }

        parts.retain(|part| {
            !units
                .iter()
                .any(|unit| unit.is_listed && unit.name == *part)
        });
        parts
    }

    /// Returns whether `unit` must stay stopped, because this change is not what has stopped it.
    pub(crate) fn leaves_stopped(&self, unit: &UnitState) -> bool {
        let must_run = self.ran_before.contains(&unit.name) || self.created.contains(&unit.name);
        self.has_removed(unit) || self.is_hand_written && unit.is_turned_off() && !must_run
    }

    /// Returns whether a rollback of a hand-written hook has removed the file that created `unit`.
    pub(crate) fn has_removed(&self, unit: &UnitState) -> bool {
        let has_file = self.shipped.iter().any(|path| is_file_of(path, unit));
        self.is_hand_written && self.is_return && unit.is_missing && has_file
    }

    /// Returns whether a reload would not give the running `unit` its changed files.
    pub(crate) fn needs_new_process(&self, unit: &UnitState) -> bool {
        // A process in a crash loop may be about to fail on the files that it has started with.
        let may_be_doomed = self.is_hand_written && unit.is_recovering();
        let mut paths = self.changed.iter();
        let ignores_reload = paths.any(|path| is_ignored_at_reload(&unit.name, path));
        unit.is_running() && (self.changes(unit) || ignores_reload || may_be_doomed)
    }

    /// Returns whether a changed file has settings of `unit`.
    pub(crate) fn changes(&self, unit: &UnitState) -> bool {
        let source_drop_ins = PathBuf::from(format!("{}.d", unit.source.display()));
        self.changed.iter().any(|path| {
            *path == unit.source
                || path.starts_with(&source_drop_ins)
                || unit.drop_ins.contains(path)
                || is_file_of(path, unit)
        })
    }

    /// Returns whether the service has the main file of `unit`.
    fn ships(&self, unit: &UnitState) -> bool {
        self.shipped.contains(&unit.fragment) || self.shipped.contains(&unit.source)
    }

    fn needs_enabling(&self, unit: &UnitState) -> bool {
        let can_enable = match unit.file_state.as_str() {
            // The changed file may have another [Install] section.
            "enabled" => self.changes(unit),
            // systemctl passes the name of an init script on to the distribution's tool.
            "generated" => unit.source.starts_with("/etc/init.d"),
            "static" | "transient" => false,
            _ => true,
        };
        let must_enable = self.enables || self.created.contains(&unit.name);
        must_enable && unit.is_listed && can_enable
    }

    /// Lists the sockets that must open again, and their services. systemd refuses to start a socket
    /// whose service is running.
    fn list_stops<'u>(&self, units: &'u [UnitState]) -> Vec<&'u UnitState> {
        let sockets = Vec::from_iter(units.iter().filter(|unit| self.reopens(unit)));
        let has_socket = |unit: &UnitState| {
            let mut sockets = sockets.iter();
            sockets.any(|socket| socket.listens_for(&unit.name))
        };
        let services = Vec::from_iter(
            units
                .iter()
                .filter(|unit| unit.activity != Activity::Stopped && has_socket(unit)),
        );

        // Stop the sockets too, because a connection would start the service again.
        let mut stopped = sockets.clone();
        stopped.retain(|socket| services.iter().any(|unit| socket.listens_for(&unit.name)));
        stopped.extend(services);
        stopped
    }

    /// Returns whether `unit` is a socket that must be started or restarted. An unchanged socket
    /// stays open, and so queues the connections that arrive while its service restarts.
    fn reopens(&self, unit: &UnitState) -> bool {
        if !unit.is_a("socket") {
            return false;
        }
        if unit.is_listed {
            return self.changes(unit) || !unit.is_running();
        }

        let has_new_file =
            unit.activity != Activity::Stopped && self.ships(unit) && self.changes(unit);
        has_new_file || self.has_lost(unit)
    }

    /// Returns whether `unit` ran before the change, and no longer does.
    fn has_lost(&self, unit: &UnitState) -> bool {
        !unit.is_running() && self.ran_before.contains(&unit.name)
    }

    fn choose_verb(&self, unit: &UnitState, units: &[UnitState]) -> Option<UnitVerb> {
        if unit.is_a("socket") {
            return self.reopens(unit).then_some(UnitVerb::Restart);
        }

        let is_in_use = unit.activity != Activity::Stopped;
        let listed = || units.iter().filter(|other| other.is_listed);
        let has_listed_socket = listed().any(|socket| socket.listens_for(&unit.name));
        if unit.is_listed || has_listed_socket && is_in_use {
            let may_reload = self.reloads && !self.needs_new_process(unit);
            return Some(if may_reload {
                UnitVerb::Reload
            } else {
                UnitVerb::Restart
            });
        }

        if !may_start_unasked(unit) {
            return None;
        }
        let has_new_file = is_in_use && self.ships(unit) && self.changes(unit);
        // A failed part counts against the service's health, and its owner does not start it.
        let is_failed_part = unit.activity == Activity::Failed
            && listed().any(|owner| owner.parts.contains(&unit.name));
        (has_new_file || is_failed_part || self.has_lost(unit)).then_some(UnitVerb::Restart)
    }
}

/// Returns whether an unlisted unit may be started or restarted. A timer's job keeps its schedule,
/// and a slice or a target has all its settings after the `daemon-reload`.
fn may_start_unasked(unit: &UnitState) -> bool {
    !unit.is_job() && !unit.is_a("slice") && !unit.is_a("target")
}

/// Returns whether the name of `path` makes it a file of `unit`. This also finds a file that
/// systemd has yet to read, and a removed one.
fn is_file_of(path: &Path, unit: &UnitState) -> bool {
    let file = UnitFile::parse_installed(path);
    file.is_some_and(|file| unit.names.iter().any(|name| file.configures(name)))
}

/// Orders the units for their start: the sockets, what the listed units may need, the listed units,
/// and the units that follow others.
fn sort(units: &[UnitState]) -> Vec<&UnitState> {
    let is_follower = |unit: &UnitState| {
        let mut others = units.iter().filter(|other| !other.is_a("slice"));
        others.any(|other| unit.follows.contains(&other.name))
    };

    let mut sorted = Vec::from_iter(units);
    sorted.sort_by_key(|unit| match unit {
        _ if unit.is_a("socket") => 0,
        _ if unit.is_listed => 2,
        _ if is_follower(unit) => 3,
        _ => 1,
    });
    sorted
}

fn to_call<'u>(verb: UnitVerb, units: impl IntoIterator<Item = &'u UnitState>) -> Call {
    Call {
        verb,
        units: units.into_iter().map(|unit| unit.name.clone()).collect(),
    }
}
