//! The checks of each change's outcome and automatic undo, and of the turns during a pause.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::rollout::{AutomaticUndo, ChangeOutcome, Supersession};

use super::super::config::{Config, Effect, Version};
use super::super::keys::{Command, KEYS_PER_HOOK, Quality, Write};
use super::super::{Millis, World};
use super::Promise;
use crate::verdict::{Goal, Job, JobObservations};

/// The true history of the changes , by their IDs. A backup has it too.
pub(crate) type ChangeHistories = BTreeMap<u64, ChangeHistory>;

#[derive(Clone)]
pub(crate) struct ChangeHistory {
    pub(super) write: Write,
    pub(super) time: Millis,
    /// The hosts on which the hook with `rollout` has passed with its value.
    pub(super) passed: BTreeSet<usize>,
    /// The same for the hook without `rollout`.
    passed_plainly: BTreeSet<usize>,
    /// Whether a hook has failed with its value, and with nothing else that was untried.
    has_failed_alone: bool,
    /// The outcome that `etcdctl history` shows.
    shown: Option<ChangeOutcome>,
    /// The observations of the job that waits for the change, until it has a verdict.
    pub(super) job: Option<JobObservations>,
}

impl Write {
    pub(super) fn is_in(self, version: Version) -> bool {
        version.keys[self.key] == self.after
    }

    fn list_other_keys(self) -> impl Iterator<Item = usize> {
        (0..KEYS_PER_HOOK).filter(move |key| *key != self.key)
    }
}

impl ChangeHistory {
    fn is_open(&self) -> bool {
        matches!(self.shown, None | Some(ChangeOutcome::InProgress))
    }
}

impl World {
    pub(crate) fn note_write(&mut self, write: Write) {
        let history = ChangeHistory {
            write,
            time: self.now,
            passed: BTreeSet::new(),
            passed_plainly: BTreeSet::new(),
            has_failed_alone: false,
            shown: None,
            job: Some(JobObservations::new(Job {
                goal: Goal::Outcome,
                change: Some(write.id),
                ..Job::default()
            })),
        };
        self.judge.changes.insert(write.id, history);
    }

    /// Records which hosts have the open changes, and which have lost a service with them.
    pub(crate) fn record_changes(&mut self) {
        for change in self
            .judge
            .changes
            .values_mut()
            .filter(|change| change.is_open())
        {
            let write = change.write;
            for (number, host) in self.hosts.iter().enumerate() {
                let hook = &self.hooks[host.hooks.start + write.deployment];
                if hook.good.is_some_and(|good| write.is_in(good.value)) {
                    change.passed.insert(number);
                }
                if write.deployment == 0
                    && host
                        .plain_hook
                        .as_ref()
                        .is_some_and(|hook| write.is_in(hook.files))
                {
                    change.passed_plainly.insert(number);
                }
            }
        }

        for id in 0..self.hooks.len() {
            if let Some(files) = self.hooks[id].files
                && self.may_seem_harmed(id)
            {
                self.note_failed_files(id, files);
            }
        }
    }

    pub(super) fn note_failed_files(&mut self, hook: usize, files: Config) {
        let deployment = self.hooks[hook].deployment;
        let first = Config::default();
        let passed = || {
            self.judge.deployments[deployment]
                .passed
                .iter()
                .chain([&first])
        };

        for change in self.judge.changes.values_mut() {
            let write = change.write;
            if write.deployment != deployment || !write.is_in(files.value) {
                continue;
            }

            let has_tried_file = passed().any(|config| config.file == files.file);
            let has_tried_values = write
                .list_other_keys()
                .all(|key| passed().any(|config| config.value.keys[key] == files.value.keys[key]));
            change.has_failed_alone |= has_tried_file && has_tried_values;
        }
    }

    pub(crate) fn note_plain_failure(&mut self, passed: Version, failed: Version) {
        for change in self.judge.changes.values_mut() {
            let write = change.write;
            let is_only_difference = write
                .list_other_keys()
                .all(|key| passed.keys[key] == failed.keys[key]);
            change.has_failed_alone |=
                write.deployment == 0 && write.is_in(failed) && is_only_difference;
        }
    }

    /// Judges the outcomes in the new records, and the undo that was committed with them.
    pub(crate) fn check_changes(&mut self, undone: Option<u64>) {
        let mut shown_as_undone = Vec::new();

        for id in Vec::from_iter(self.judge.changes.keys().copied()) {
            let shown = self.cluster.replica.find_outcome(id);
            if self.judge.changes[&id].shown.as_ref() == shown {
                continue;
            }

            let shown = shown.cloned();
            let change = self.judge.changes[&id].clone();
            self.trace(format_args!("** change {id} is {shown:?}"));
            if !change.is_open() {
                self.fail(
                    Promise::KeepsOutcome,
                    format!("change {id} was {:?}, and is {shown:?}", change.shown),
                );
            }

            match &shown {
                Some(ChangeOutcome::Succeeded) => self.check_success(&change),
                Some(ChangeOutcome::Failed {
                    undo: AutomaticUndo::Done,
                    ..
                }) => {
                    shown_as_undone.push(id);
                    self.check_undo(&change);
                }
                Some(ChangeOutcome::Failed {
                    suspects,
                    undo: AutomaticUndo::Declined { reason },
                }) => self.check_refusal(change.write, change.time, reason, suspects),
                Some(ChangeOutcome::Superseded { .. }) if !self.was_replaced(change.write) => {
                    self.fail(
                        Promise::RefusesUndoTruly,
                        format!("nothing has superseded change {id}"),
                    );
                }
                Some(ChangeOutcome::Superseded { result, .. }) => self.count(match result {
                    Supersession::LaterApplied => "superseded: later applied",
                    Supersession::LaterFailed => "superseded: later failed",
                    Supersession::Reverted => "superseded: reverted",
                    Supersession::NeverPassed => "superseded: never passed",
                }),
                Some(ChangeOutcome::Failed { .. } | ChangeOutcome::InProgress) | None => {}
            }
            self.judge
                .changes
                .insert(id, ChangeHistory { shown, ..change });
        }

        self.check_verdicts();

        if shown_as_undone != undone.as_slice() {
            self.fail(
                Promise::UndoesLoneBadChange,
                format!(
                    "the outcomes show an undo of {shown_as_undone:?}, and the keys of {undone:?}"
                ),
            );
        }
    }

    pub(super) fn is_shown_as_undone(&self, id: u64) -> bool {
        matches!(
            self.cluster.replica.find_outcome(id),
            Some(ChangeOutcome::Failed {
                undo: AutomaticUndo::Done,
                ..
            })
        )
    }

    /// Returns the ID of a change that still needs an outcome.
    pub(crate) fn find_open_change(&self) -> Option<u64> {
        let needs_outcome = |change: &&ChangeHistory| {
            let may_seem_unwatched =
                (0..self.hosts.len()).all(|host| self.may_not_know_hooks(host, change.time));
            change.is_open() && (change.shown.is_some() || !may_seem_unwatched)
        };
        self.judge
            .changes
            .values()
            .find(needs_outcome)
            .map(|change| change.write.id)
    }

    /// Judges a turn during a pause. It may take values back, but brings a host none that has passed nowhere,
    /// unless root has overridden its wait.
    pub(super) fn check_pause(&mut self, id: usize) {
        let hook = &self.hooks[id];
        let grant = &self.judge.grants[id];
        if !self.judge.deployments[hook.deployment].is_paused
            || hook.is_command_pending
            || grant.is_repeated
            || grant.is_overridden
        {
            return;
        }

        let is_undo = |id: u64| {
            self.keys
                .writes
                .iter()
                .any(|write| write.id == id && matches!(write.command, Command::Undo(_)))
        };
        let is_allowed = |key: usize| {
            let value = grant.config.value.keys[key];
            let is_present = hook
                .files
                .is_some_and(|files| files.value.keys[key] == value);
            let is_restored = self.keys.writes.iter().any(|write| {
                write.after == value
                    && matches!(write.command, Command::Undo(undone) if !is_undo(undone))
            });
            value == 0 || is_present || is_restored || self.may_have_missed_value(id, key, value)
        };
        if !(0..KEYS_PER_HOOK).all(is_allowed) {
            self.fail(
                Promise::RespectsPause,
                format!(
                    "h{} may begin {} during a pause",
                    hook.host, grant.config.value.number
                ),
            );
        }
        self.count("judged: turn during a pause");
    }

    fn check_success(&mut self, change: &ChangeHistory) {
        let Write { id, deployment, .. } = change.write;
        if change.passed.is_empty() && change.passed_plainly.is_empty() {
            self.fail(Promise::SucceedsTruly, format!("no host has change {id}"));
        }

        for host in 0..self.hosts.len() {
            if self.may_leave_out(host, change.time) {
                self.count("success without a host");
                continue;
            }

            self.note_success(change.write, host);
            if let Some(fault) = self.find_false_success(change, host) {
                self.fail(
                    Promise::SucceedsTruly,
                    format!("change {id} has succeeded, but h{host} {fault}"),
                );
            } else if deployment == 0 && self.hosts[host].plain_hook.is_some() {
                self.count("judged: success with a plain hook");
            }
        }
    }

    pub(super) fn find_false_success(
        &self,
        change: &ChangeHistory,
        host: usize,
    ) -> Option<&'static str> {
        let write = change.write;
        let id = self.hosts[host].hooks.start + write.deployment;
        let has_plain_hook = write.deployment == 0 && self.hosts[host].plain_hook.is_some();
        let was_replaced = self.was_replaced(write);
        let has_files = self.hooks[id]
            .files
            .is_some_and(|files| write.is_in(files.value));

        let is_killed = self.hooks[id].instance.is_some_and(|instance| {
            let config = self.instances[instance].config;
            let history = &self.judge.instances[instance];
            let is_cause =
                write.is_in(config.value) && config.effect() == self.qualities[write.after].effect;
            is_cause
                && self.is_killed_by_config(instance)
                && history.known_since.is_some()
                && history
                    .killed
                    .has_lasted(self.detection_delay(instance), self.now)
        });

        if !change.passed.contains(&host) {
            Some("has not passed with it")
        } else if has_plain_hook && !change.passed_plainly.contains(&host) {
            Some("has a plain hook without it")
        } else if !has_files && !was_replaced {
            Some("has lost its files")
        } else if is_killed && self.has_had_turn(id, change) && !self.may_overlook_loss(id) {
            Some("has lost its service")
        } else {
            None
        }
    }

    /// Returns whether a hook has had a turn since a change. A retry of older keys that the
    /// template's check rejects is none, because it touches neither the files nor the service.
    fn has_had_turn(&self, hook: usize, change: &ChangeHistory) -> bool {
        let grant = &self.judge.grants[hook];
        let is_rejected_retry = grant.index < change.write.index
            && grant.is_repeated
            && grant.config.effect() == Effect::Rejected;
        grant.time >= change.time && !is_rejected_retry
    }

    fn check_undo(&mut self, change: &ChangeHistory) {
        let Write {
            id, command, after, ..
        } = change.write;
        if command != Command::ApplyWithUndo {
            self.fail(
                Promise::UndoesOnlySuspects,
                format!("change {id} has asked for no undo"),
            );
        }

        // A bad value is a suspect whatever else has changed.
        let quality = self.qualities[after];
        if quality == Quality::default() && !change.has_failed_alone {
            self.fail(
                Promise::UndoesOnlySuspects,
                format!("the good change {id} is undone, although it has not failed alone"),
            );
        }
        self.count(if quality == Quality::default() {
            "judged: undo of a good change"
        } else {
            "undo of a bad change"
        });
    }
}
