//! Runs the systemctl commands of a plan, and says which of its changes do not reach the running units.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oxetcd_system::host::stderr;

use super::error::Error;
use super::host::{Host, Mode};
use super::systemd;
use crate::check::Verb;
use crate::plan::{
    Autostart, Changes, Command, Notify, Plan, Remaining, Step, remaining_commands, to_pattern,
};

/// The time for which a `stop` is awaited. It is systemd's default limit for stopping a service.
const STOP_TIME_MAX: Duration = Duration::from_secs(90);

const STOP_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Host<'_> {
    /// Enables, starts and stops the units of `plan`. A command that fails is added to the errors of the run.
    ///
    /// Call this after writing the files, to catch a unit that started during the writes. Such a
    /// unit may have read the old files, and needs a restart.
    ///
    /// # Errors
    ///
    /// [`Error::SaveQueued`]: the commands cannot be recorded.
    pub(super) fn apply_units(&mut self, plan: &Plan, mut changes: Changes) -> Result<(), Error> {
        if self.is_running {
            self.query_units(plan, &mut changes);
        }
        let remaining = remaining_commands(plan, &changes);
        if self.is_running && self.has_changed {
            report_outdated(plan, &changes, &remaining.commands);
            report_not_repeated(&changes, &remaining);
        }

        let mut failed = BTreeSet::new();
        let mut missing = BTreeSet::new();
        let mut stopping = None;
        for (index, command) in remaining.commands.iter().enumerate() {
            if let Some(unit) = stopping.take() {
                await_stop(unit);
            }

            // Skip a missing unit and continue, so that the other units still start.
            if let Some(unit) = command.unit().filter(|unit| self.is_missing(unit)) {
                if missing.insert(unit) {
                    let error = Error::NoUnit(String::from(unit));
                    stderr::line(format_args!(
                        "etcd-cloudinit: warning: {error}; commands for this unit are skipped"
                    ));
                    self.errors.push(error);
                }
                failed.insert(index);
            } else if let Err(error) = self.run(command) {
                self.errors.push(error);
                failed.insert(index);
            } else if self.is_by_hand && self.mode == Mode::Host && command.has_verb(Verb::Stop) {
                // A unit cannot finish stopping while this process, which belongs to it, waits.
                stopping = command.unit().filter(|unit| !systemd::is_own_unit(unit));
            }
        }

        if self.mode == Mode::Host {
            systemd::save_queued(&self.root, &remaining.queued_except(&failed))
                .map_err(Error::SaveQueued)?;
        }
        Ok(())
    }

    /// Returns whether systemd reports `unit` as not found. Always false in a dry run or with
    /// `--root`.
    fn is_missing(&self, unit: &str) -> bool {
        self.mode == Mode::Host && systemd::is_missing(unit)
    }

    /// Finds out which units are active or enabled, and which systemctl commands earlier runs have
    /// queued.
    fn query_units(&self, plan: &Plan, changes: &mut Changes) {
        changes.queued = systemd::load_queued(&self.root);
        for service in &plan.services {
            let unit = &service.unit;
            // Leave out a masked unit, because systemd cannot restart it.
            if systemd::is_active(unit) && !plan.masks(unit) {
                changes.active.insert(unit.clone());
            } else if self.has_changed && systemd::is_failed(unit) {
                // Try again, because this run may have corrected the cause.
                let is_stop = |verb: &str| verb == Verb::Stop.word();
                changes
                    .queued
                    .retain(|(verb, queued)| queued != unit || is_stop(verb));
            }
        }

        for enable in &plan.enables {
            if systemd::is_enabled(&enable.unit, enable.runtime) {
                changes.enabled.insert(enable.unit.clone());
            }
        }

        // A unit that applies the document during the boot starts these units again, in the document's order.
        if !self.is_by_hand {
            return;
        }
        for Autostart { unit, .. } in &plan.autostarts {
            let units = match systemd::query_install_state(unit).as_str() {
                "disabled" => &mut changes.disabled,
                "static" => &mut changes.uninstallable,
                _ => continue,
            };
            units.insert(unit.clone());
        }
    }
}

/// Waits until the queued `stop` of `unit` has finished, because the next unit may need what this one still holds.
///
/// This cannot deadlock in a unit that others are ordered after, because systemd orders no stop after a start.
fn await_stop(unit: &str) {
    let began = Instant::now();
    let Some(job) = systemd::find_job(unit) else {
        return;
    };

    stderr::line(format_args!("etcd-cloudinit: wait for {unit} to stop"));
    while systemd::find_job(unit) == Some(job) {
        if began.elapsed() >= STOP_TIME_MAX {
            stderr::line(format_args!(
                "etcd-cloudinit: warning: {unit} has not stopped within {} s; the next commands are queued anyway",
                STOP_TIME_MAX.as_secs()
            ));
            return;
        }
        std::thread::sleep(STOP_POLL_INTERVAL);
    }
}

/// Warns of each running service whose unit file or drop-in has changed, and that none of `commands` restarts or stops.
fn report_outdated(plan: &Plan, changes: &Changes, commands: &[Command]) {
    let mut names = BTreeSet::new();
    for notify in plan.steps.iter().filter_map(Step::notify) {
        // A daemon-reload suffices for the other types, such as timers and targets.
        if let Notify::UnitFile(name) = notify
            && changes.changed.contains(&name)
            && (name.ends_with(".service") || name.ends_with(".socket"))
        {
            names.insert(name);
        }
    }

    let is_renewed = |unit: &str| {
        let verbs = [Verb::Start, Verb::Stop, Verb::Restart, Verb::TryRestart];
        let mut own = commands
            .iter()
            .filter(|command| command.unit() == Some(unit));
        own.any(|command| verbs.into_iter().any(|verb| command.has_verb(verb)))
    };
    let mut running = BTreeSet::new();
    for name in names {
        if let Some(pattern) = to_pattern(&name) {
            running.extend(systemd::list_active(&pattern));
        } else if !is_renewed(&name) && systemd::is_active(&name) {
            running.insert(name);
        }
    }

    for unit in running.iter().filter(|unit| !is_renewed(unit)) {
        let (problem, verb) = if plan.masks(unit) {
            ("is masked, but keeps running", Verb::Stop)
        } else {
            (
                "is not restarted, and may keep its earlier settings",
                Verb::Restart,
            )
        };
        stderr::line(format_args!(
            "etcd-cloudinit: warning: {unit} {problem}; run: systemctl {} {unit}",
            verb.word()
        ));
    }
}

/// Names each command that an earlier run has queued, and that would have an effect if this run repeated it.
fn report_not_repeated(changes: &Changes, remaining: &Remaining) {
    for ((verb, unit), index) in &remaining.queued {
        let is_active = changes.active.contains(unit);
        let is_needless = if verb == Verb::Start.word() {
            is_active
        } else {
            verb == Verb::Stop.word() && !is_active
        };

        if index.is_none() && !is_needless {
            stderr::line(format_args!(
                "etcd-cloudinit: note: the {verb} of {unit} is not repeated, because its unit file and drop-ins are unchanged; \
                 if it needs this run's changes, run: systemctl {verb} {unit}"
            ));
        }
    }
}
