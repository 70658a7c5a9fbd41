//! The true successes and failures of each hook, against which `refusals` judges the cluster's reasons.

use super::super::World;
use super::super::config::{Config, Version};
use super::super::keys::Write;
use super::Judge;
use super::allowances::STEP_INTERVAL;
use super::history::Period;
use crate::host::TrialOutcome;

/// The attempts of one hook on one host.
#[derive(Clone, Debug, Default)]
pub(super) struct Attempts {
    /// The index of the last keys that have succeeded here and on the rest of the fleet.
    pub(super) proven_index: u64,
    /// The hook file of that success.
    pub(super) proven_file: Option<Version>,
    /// The version of the local command that has last passed, in a change or in a rollback.
    pub(super) passed_command: usize,
    /// The failed attempts and the faults of the host's services since then.
    pub(super) failures: Vec<Failure>,
    /// The index of the last bad value that has failed while the host was healthy.
    pub(super) convicted: Option<u64>,
    /// The last index at which the keys matched the host's files.
    files_index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) index: u64,
    pub(super) config: Config,
}

impl Attempts {
    /// Begins with the files that the host has at the start of the run.
    pub(super) fn new(files: Option<Config>) -> Self {
        Self {
            proven_file: files.map(|config| config.file),
            ..Self::default()
        }
    }

    fn fail(&mut self, index: u64, config: Config) {
        let failure = Failure { index, config };
        if !self.failures.contains(&failure) {
            self.failures.push(failure);
        }
    }

    /// Extends a failure to the keys at `index` if they have the same values.
    fn follow_keys(&mut self, index: u64, value: Version) {
        if let Some(same) = self
            .failures
            .iter()
            .rfind(|failure| failure.config.value == value)
        {
            self.fail(index, same.config);
        }
    }

    fn succeed(&mut self, index: u64) {
        self.proven_index = self.proven_index.max(index);
        self.failures.retain(|failure| failure.index >= index);
    }
}

impl Judge {
    pub(super) fn forget_successes(&mut self) {
        for attempts in self.attempts.iter_mut().chain(&mut self.plain_attempts) {
            attempts.proven_index = 0;
            attempts.proven_file = None;
            attempts.convicted = None;
        }
    }
}

impl World {
    pub(crate) fn record_attempts(&mut self) {
        for (id, hook) in self.hooks.iter().enumerate() {
            let is_harmed = self.may_seem_harmed(id);
            let attempts = &mut self.judge.attempts[id];

            if hook.files == Some(hook.wanted) {
                attempts.files_index = hook.index;
            }
            if hook.good != Some(hook.wanted) || hook.is_command_pending {
                attempts.follow_keys(hook.index, hook.wanted.value);
            }
            if is_harmed && let Some(files) = hook.files {
                attempts.fail(attempts.files_index, files);
            }
        }

        let first = &self.deployments[0];
        for attempts in &mut self.judge.plain_attempts {
            attempts.follow_keys(first.index, first.config.value);
        }
        for deployment in 0..self.deployments.len() {
            self.record_settled_fleet(deployment);
        }
    }

    pub(crate) fn note_edited_command(&mut self, deployment: usize) {
        self.judge.deployments[deployment].settled = Period::default();
        for host in &self.hosts {
            self.judge.attempts[host.hooks.start + deployment].proven_file = None;
        }
    }

    /// Records that a hook's command has passed. An edited command stays a suspect for the failures
    /// of that turn.
    pub(crate) fn note_passed_command(&mut self, id: usize) {
        let hook = &self.hooks[id];
        let attempts = &mut self.judge.attempts[id];
        if !self.deployments[hook.deployment].is_from_key
            && attempts.passed_command != hook.loader.running
        {
            attempts.passed_command = hook.loader.running;
            attempts.proven_file = None;
        }
    }

    pub(super) fn note_failed_attempt(&mut self, id: usize) {
        let hook = &self.hooks[id];
        self.judge.attempts[id].fail(hook.index, hook.wanted);

        // The same values may have been written again since the turn began with them.
        let grant = &self.judge.grants[id];
        if grant.config == hook.wanted && grant.index > self.judge.attempts[id].proven_index {
            self.judge.attempts[id].fail(grant.index, grant.config);
        }
    }

    /// Counts the last turn of a forgotten host as a failed attempt, in each rollout that the host has halted.
    pub(super) fn note_lost_turns(&mut self, host: usize) {
        for id in self.hosts[host].hooks.clone() {
            let grant = &self.judge.grants[id];
            let (index, config) = (grant.index, grant.config);
            let group = &self.deployments[self.hooks[id].deployment].group;
            let halt = self.cluster.replica.find_halt(group);

            if halt.is_some_and(|(name, _)| name == self.hosts[host].name) {
                self.judge.attempts[id].fail(index, config);
                self.note_failed_files(id, config);
            }
        }
    }

    pub(crate) fn note_plain_attempt(
        &mut self,
        host: usize,
        index: u64,
        value: Version,
        outcome: &TrialOutcome,
    ) {
        if matches!(outcome, TrialOutcome::Passed) {
            return;
        }

        let config = Config {
            value,
            ..Config::default()
        };
        let attempts = &mut self.judge.plain_attempts[host];
        attempts.fail(index, config);
        if value
            .keys
            .iter()
            .any(|value| self.qualities[*value].breaks_plain_hooks)
        {
            attempts.convicted = Some(index);
        }
    }

    /// Records that a change has succeeded with `host`, which clears all that came before it.
    pub(super) fn note_success(&mut self, write: Write, host: usize) {
        self.judge.attempts[self.hosts[host].hooks.start + write.deployment].succeed(write.index);
        if write.deployment == 0 {
            self.judge.plain_attempts[host].succeed(write.index);
        }
    }

    /// Records a success that needs no outcome, such as that of an edit or an untracked key: all
    /// hosts have run the present files in good health, and every hook has repeated its last step.
    fn record_settled_fleet(&mut self, number: usize) {
        let deployment = &self.deployments[number];
        let config = deployment.config;

        let is_settled = self.hosts.iter().all(|host| {
            let hook = &self.hooks[host.hooks.start + number];
            let is_current = hook.good == Some(config)
                && hook.index == deployment.index
                && hook.starts_at <= self.now
                && !hook.is_command_pending;
            let mut instances = self.judge.instances[host.instances.clone()].iter();
            is_current && instances.all(|instance| instance.healthy.end == self.now)
        });
        let history = &mut self.judge.deployments[number];
        let is_unchanged =
            std::mem::replace(&mut history.index, deployment.index) == deployment.index;
        history.settled.record(
            is_settled && is_unchanged && history.shown_halt.is_none(),
            self.now,
        );
        if !history.settled.has_lasted(STEP_INTERVAL, self.now) {
            return;
        }

        for (host, plain) in self.hosts.iter().zip(&mut self.judge.plain_attempts) {
            let proven = Attempts {
                proven_index: deployment.index,
                proven_file: Some(config.file),
                passed_command: self.judge.attempts[host.hooks.start + number].passed_command,
                files_index: deployment.index,
                ..Attempts::default()
            };
            if number == 0
                && host
                    .plain_hook
                    .as_ref()
                    .is_some_and(|hook| hook.files == config.value)
            {
                plain.clone_from(&proven);
            }
            self.judge.attempts[host.hooks.start + number] = proven;
        }
    }
}
