//! The hooks without `rollout`. They read the keys of the first deployment, and carry out the actions of the real machine.

use super::config::{Config, Version};
use super::progress::{end_attempt, show_progress};
use super::{Millis, SECOND, World};
use crate::agent::rollout::{Action, Machine, Options, Outcome, Progress, Target};
use crate::fleet::rollout::HookProgress;

#[derive(Debug, Default)]
pub(super) struct PlainHook {
    /// The values in its files. A failed attempt replaces none.
    pub(super) files: Version,
    /// The end of a fault of its host that fails every attempt.
    pub(super) broken_until: Millis,
    pub(super) reported: HookProgress,
    saved: Progress,
    machine: Option<Machine>,
    wanted: Version,
    index: u64,
    attempt_ends_at: Option<Millis>,
}

impl PlainHook {
    pub(super) fn kill(&mut self) {
        if matches!(self.saved, Progress::Changing(_)) {
            self.saved = Progress::Settled;
        }
        self.machine = None;
        self.attempt_ends_at = None;
        self.index = 0;
        self.reported = HookProgress::default();
    }

    fn machine(&mut self) -> &mut Machine {
        let options = Options {
            at_once: None,
            recursive: true,
        };
        self.machine
            .get_or_insert_with(|| Machine::new(options, self.saved.clone()))
    }

    fn show_target(&mut self) {
        let config = Config {
            value: self.wanted,
            ..Config::default()
        };
        let target = Target {
            view: config.to_view(self.index),
            is_current: self.files == self.wanted,
            is_new: false,
            can_roll_back: false,
        };
        self.machine().observe(target);
    }
}

impl World {
    pub(super) fn advance_plain_hook(&mut self, host: usize) {
        let Some(mut hook) = self.hosts[host].plain_hook.take() else {
            return;
        };

        if hook.attempt_ends_at.is_some_and(|end| end <= self.now) {
            self.end_plain_attempt(host, &mut hook);
        }
        if hook.attempt_ends_at.is_none() {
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
        loop {
            let action = hook.machine().next(now);
            if let Some(machine) = &hook.machine {
                show_progress(&mut hook.reported, machine, hook.index);
            }

            match action {
                Action::Save(progress) => {
                    hook.saved = progress;
                    hook.machine().saved(Ok::<(), &str>(()), now);
                }
                Action::Apply => {
                    hook.reported.attempt = Some(hook.index);
                    hook.attempt_ends_at =
                        Some(self.now + *self.random.pick(&[0, 0, 2, 12]) * SECOND);
                    return;
                }
                Action::Wait(_) => return,
                Action::Send(_) | Action::RollBack => {
                    panic!("{action:?} without a rollout or a rollback")
                }
            }
        }
    }

    fn end_plain_attempt(&mut self, host: usize, hook: &mut PlainHook) {
        let has_bad_value = hook
            .wanted
            .keys
            .iter()
            .any(|value| self.qualities[*value].breaks_plain_hooks);
        let outcome = if has_bad_value || hook.broken_until > self.now {
            self.note_plain_failure(hook.files, hook.wanted);
            Outcome::Untouched("the check failed".to_owned())
        } else {
            hook.files = hook.wanted;
            Outcome::Passed
        };
        self.trace(format_args!(
            "h{host}/plain tries {}: {outcome:?}",
            hook.wanted.number
        ));

        hook.attempt_ends_at = None;
        end_attempt(&mut hook.reported, hook.index, &outcome);
        hook.machine().applied(outcome, self.instant());
        hook.show_target();
    }
}
