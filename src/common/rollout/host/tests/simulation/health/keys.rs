//! The keys of the hooks, and their history. Each hook reads two tracked keys and an untracked one.
//!
//! A job only reads the cluster while it waits, so every outcome and every automatic undo is also that of a killed job.

use oxetcd_fleet::rollout::history::KeyChange;

use super::config::{Config, Effect, Version};
use super::{Defect, SECOND, World};
use crate::tests::key_log::KeyLog;

pub(super) const KEYS_PER_HOOK: usize = 3;

/// The position of the tracked key that defines the hook, if the hook comes from a key.
pub(super) const DEFINITION_KEY: usize = 1;

/// The position of the untracked key, which follows the tracked ones.
pub(super) const UNTRACKED_KEY: usize = 2;

/// The true effect of one key's value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Quality {
    pub(super) effect: Effect,
    /// Whether the hooks without `rollout` fail with it.
    pub(super) breaks_plain_hooks: bool,
}

/// The command that writes a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Apply,
    ApplyWithUndo,
    Set,
    Undo(u64),
}

/// A change in the history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) id: u64,
    /// The first index that has its value.
    pub(super) index: u64,
    pub(super) deployment: usize,
    pub(super) key: usize,
    pub(super) before: usize,
    pub(super) after: usize,
    pub(super) command: Command,
}

/// The part of the cluster's state that belongs to the keys.
#[derive(Clone, Default)]
pub(super) struct Keys {
    pub(super) log: KeyLog,
    pub(super) writes: Vec<Write>,
}

impl Quality {
    pub(super) const BREAKS_PLAIN_HOOKS: Self = Self {
        effect: Effect::Good,
        breaks_plain_hooks: true,
    };
}

impl From<Effect> for Quality {
    fn from(effect: Effect) -> Self {
        Self {
            effect,
            breaks_plain_hooks: false,
        }
    }
}

impl World {
    /// Writes a new value to any key, with any command.
    pub(super) fn write_new(&mut self, deployment: usize, quality: Quality) {
        let mut key = *self.random.pick(&[0, 0, 0, 0, 1, 1, UNTRACKED_KEY]);
        if quality.effect != Effect::Good && self.deployments[deployment].unused_key == Some(key) {
            key = 0;
        }

        let command = *self.random.pick(&[
            Command::ApplyWithUndo,
            Command::ApplyWithUndo,
            Command::Apply,
            Command::Set,
        ]);
        let value = self.create_value(quality);
        self.write_key(deployment, key, value, command);
    }

    /// Draws the key that a job changes: a value, or the definition of a hook from a key.
    pub(super) fn draw_job_key(&mut self, deployment: usize) -> usize {
        if self.deployments[deployment].is_from_key && self.random.permille(600) {
            DEFINITION_KEY
        } else {
            0
        }
    }

    pub(super) fn create_value(&mut self, quality: Quality) -> usize {
        self.qualities.push(quality);
        self.qualities.len() - 1
    }

    pub(super) fn read_key(&self, deployment: usize, key: usize) -> usize {
        self.deployments[deployment].config.value.keys[key]
    }

    pub(super) fn write_key(
        &mut self,
        deployment: usize,
        key: usize,
        value: usize,
        command: Command,
    ) {
        let before = self.read_key(deployment, key);
        if before == value {
            return;
        }

        let since = self.last_index();
        let group = &self.deployments[deployment].group;
        let name = self.deployments[deployment].name_key(key);
        if key != UNTRACKED_KEY {
            let change = KeyChange {
                api: group.api,
                since,
                time: self.now / SECOND,
                is_legacy: false,
                is_write: command == Command::Set,
                undo_on_failure: command == Command::ApplyWithUndo
                    && self.defect != Some(Defect::IgnoresUndoFlag),
                undoes: if let Command::Undo(id) = command {
                    Some(id)
                } else {
                    None
                },
                ..KeyChange::default()
            };
            let id = self.keys.log.append(change, &name, value as u64);

            let write = Write {
                id,
                index: since + 1,
                deployment,
                key,
                before,
                after: value,
                command,
            };
            self.trace(format_args!(
                "** change {id}: {command:?}, {:?}",
                self.qualities[value]
            ));
            self.keys.writes.push(write);
            self.note_write(write);
        } else if self.defect != Some(Defect::HidesUntrackedKeys) {
            self.keys.log.untracked.insert((group.api, name), since + 1);
        }

        let mut keys = self.deployments[deployment].config.value.keys;
        keys[key] = value;
        self.publish(deployment, self.to_version(deployment, keys));
    }

    /// Undoes a change. Returns false if its key has changed since.
    pub(super) fn undo_change(&mut self, id: u64) -> bool {
        let write = *self
            .keys
            .writes
            .iter()
            .find(|write| write.id == id)
            .expect("a recorded change");
        let is_current = self.read_key(write.deployment, write.key) == write.after;
        if is_current {
            self.write_key(write.deployment, write.key, write.before, Command::Undo(id));
            if self.deployments[write.deployment].is_from_key && write.key == DEFINITION_KEY {
                self.count("undo of a hook's edit");
            }
        }
        is_current
    }

    pub(super) fn undo_recent_change(&mut self) {
        let age = *self.random.pick(&[0, 0, 1]);
        if let Some(write) = self.keys.writes.iter().rev().nth(age) {
            self.undo_change(write.id);
        }
    }

    /// Repeats the last apply, whose job has not learned whether it was undone.
    pub(super) fn rerun_killed_job(&mut self) {
        if let Some(&write) = self
            .keys
            .writes
            .iter()
            .rfind(|write| write.command == Command::ApplyWithUndo)
        {
            self.write_key(write.deployment, write.key, write.after, write.command);
        }
    }

    /// Starts the next job of a pipeline as soon as all changes, including any undo, have an outcome.
    pub(super) fn advance_pipeline(&mut self) {
        if self.pipeline.is_empty() || !self.has_quorum() || self.find_open_change().is_some() {
            return;
        }

        if let Some((deployment, quality)) = self.pipeline.pop() {
            let value = self.create_value(quality);
            let key = self.draw_job_key(deployment);
            self.write_key(deployment, key, value, Command::ApplyWithUndo);
        }
    }

    /// Counts the wanted values as applied if they render the files that have passed on the host.
    pub(super) fn adopt_equal_files(&mut self, id: usize) {
        let hook = &mut self.hooks[id];
        let wanted = hook.wanted;
        let is_equal = |files: Config| files != wanted && files.renders_like(wanted);
        if hook.is_command_pending || !hook.files.is_some_and(is_equal) {
            return;
        }

        hook.files = Some(wanted);
        hook.good = Some(wanted);
        if let Some(instance) = hook.instance
            && is_equal(self.instances[instance].config)
        {
            self.instances[instance].config = wanted;
        }
        self.note_pass(id, wanted);
        self.count("value that changes no file");
    }

    pub(super) fn write_first_values(&mut self, deployment: usize) {
        for key in 0..KEYS_PER_HOOK {
            self.write_key(deployment, key, 0, Command::Apply);
        }
    }

    pub(super) fn last_index(&self) -> u64 {
        self.deployments
            .iter()
            .map(|deployment| deployment.index)
            .max()
            .unwrap_or(0)
    }

    fn to_version(&self, deployment: usize, keys: [usize; KEYS_PER_HOOK]) -> Version {
        // Give each key two decimal digits, so that a trace shows all values.
        let to_digits = |key: usize| keys[key] as u64 * [1, 100, 10_000][key];

        Version {
            number: (0..KEYS_PER_HOOK).map(to_digits).sum(),
            unused: self.deployments[deployment].unused_key.map_or(0, to_digits),
            effect: keys
                .iter()
                .map(|value| self.qualities[*value].effect)
                .max()
                .unwrap_or_default(),
            keys,
        }
    }
}
