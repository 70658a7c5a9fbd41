//! The hooks without `rollout`. They read the keys of the first deployment, and carry out the tasks of the real deployer.

use oxetcd_fleet::report::TurnStep;
use oxetcd_fleet::rollout::HookProgress;
use oxetcd_fleet::rollout::order::{Clearance, OrderQuery};

use super::config::{Config, Version};
use super::trials::to_failure;
use super::{Millis, SECOND, World};
use crate::host::Progress;
use crate::host::deployer::{Comparison, Deployer, HostFacts, Settings, Task, Trial, end_attempt};
use crate::host::evidence::HookEvidence;

#[derive(Debug, Default)]
pub(super) struct PlainHook {
    /// The values in its files. A failed attempt replaces none.
    pub(super) files: Version,
    /// The end of a fault of its host that fails every attempt.
    pub(super) broken_until: Millis,
    pub(super) reported: HookProgress,
    deployer: Option<Deployer>,
    wanted: Version,
    index: u64,
    /// The running attempt, with the time of its end.
    attempt: Option<(Millis, Box<Trial>)>,
}

impl PlainHook {
    pub(super) fn kill(&mut self) {
        self.deployer = None;
        self.attempt = None;
        self.index = 0;

        // The state file keeps the index of the applied keys.
        self.reported = HookProgress {
            applied: self.reported.applied,
            ..HookProgress::default()
        };
    }

    fn deployer(&mut self) -> &mut Deployer {
        self.deployer.get_or_insert_with(|| {
            Deployer::new(
                Settings::default(),
                Progress::Settled,
                HookEvidence::default(),
                &HostFacts::default(),
            )
        })
    }

    fn show_target(&mut self) {
        let config = Config {
            value: self.wanted,
            ..Config::default()
        };
        let view = config.to_view(self.index);
        let comparison = Comparison {
            is_current: self.files == self.wanted,
            ..Comparison::default()
        };
        self.deployer().observe(view, comparison);
    }
}

impl World {
    pub(super) fn advance_plain_hook(&mut self, host: usize) {
        let Some(mut hook) = self.hosts[host].plain_hook.take() else {
            return;
        };

        if let Some((_, trial)) = hook.attempt.take_if(|(end, _)| *end <= self.now) {
            self.end_plain_attempt(host, &mut hook, &trial);
        }
        if hook.attempt.is_none() {
            let deployment = &self.deployments[0];
            if self.is_connected(host) && hook.index != deployment.index {
                hook.wanted = deployment.config.value;
                hook.index = deployment.index;
                hook.show_target();
            }
            self.act_without_rollout(&mut hook);
        }

        self.hosts[host].plain_hook = Some(hook);
    }

    fn act_without_rollout(&mut self, hook: &mut PlainHook) {
        let now = self.instant();
        let facts = HostFacts::default();
        loop {
            let task = hook.deployer().next(&facts, now);
            if let Some(deployer) = &hook.deployer {
                deployer.show_progress(&mut hook.reported, &facts);
            }

            if let Task::Run(trial) = task {
                let duration = *self.random.pick(&[0, 0, 2, 12]) * SECOND;
                hook.reported.attempt = Some(hook.index);
                hook.attempt = Some((self.now + duration, trial));
                return;
            }
            if matches!(task, Task::Wait(_)) {
                return;
            }
            if matches!(task, Task::AskOrder) {
                let answer = Ok(Clearance::default());
                hook.deployer()
                    .cleared(&OrderQuery::default(), answer, None, now);
                continue;
            }

            // Such a hook keeps its progress only in memory.
            assert!(
                matches!(task, Task::Save(_)),
                "{task:?} without a rollout or a rollback"
            );
            hook.deployer().saved(Ok::<(), &str>(()), now);
        }
    }

    fn end_plain_attempt(&mut self, host: usize, hook: &mut PlainHook, trial: &Trial) {
        let has_bad_value = hook
            .wanted
            .keys
            .iter()
            .any(|value| self.qualities[*value].breaks_plain_hooks);
        let result = if has_bad_value || hook.broken_until > self.now {
            self.note_plain_failure(hook.files, hook.wanted);
            Err(to_failure(TurnStep::Check, "the check failed"))
        } else {
            hook.files = hook.wanted;
            Ok(())
        };

        let outcome = hook
            .deployer()
            .finish(trial, result, &HostFacts::default(), self.instant())
            .expect("a change");
        self.note_plain_attempt(host, hook.index, hook.wanted, &outcome);
        self.trace(format_args!(
            "h{host}/plain tries {}: {outcome:?}",
            hook.wanted.number
        ));

        end_attempt(&mut hook.reported, hook.index, &outcome);
        hook.show_target();
    }
}
