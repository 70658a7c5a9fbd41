//! The checks of each result of a turn, and of each halt, against the true quality of the change.

use super::super::config::Config;
use super::super::{STEP, World};
use super::Promise;
use crate::host::TrialOutcome;

impl World {
    pub(crate) fn check_outcome(&mut self, hook: usize, outcome: &TrialOutcome) {
        let grant = &self.judge.grants[hook];
        let config = grant.config;
        let host = self.hooks[hook].host;

        if config.is_good() && !self.may_fail_good_change(hook) {
            if self.judge.hosts[host].disconnected_at >= grant.time {
                self.count("judged: good change during an outage");
            }
            if let TrialOutcome::Failed(reason) | TrialOutcome::Untouched(reason) = outcome {
                self.fail(
                    Promise::PassesGoodChange,
                    format!("a good change fails on h{host}: {reason}"),
                );
            }
        }

        if config.is_good()
            && matches!(outcome, TrialOutcome::Failed(_))
            && !self.may_halt_good_change(hook)
        {
            self.count(if self.judge.grants[hook].was_down {
                "judged: failure of a down host"
            } else {
                "judged: shared failure"
            });
        }

        if matches!(
            outcome,
            TrialOutcome::Failed(_) | TrialOutcome::Untouched(_)
        ) {
            self.note_failed_files(hook, config);
            self.note_failed_attempt(hook);
        }

        let has_passed = matches!(outcome, TrialOutcome::Passed);
        if self.has_visibly_killed_service(hook) {
            self.count("judged: death in a turn");
            if has_passed {
                self.fail(
                    Promise::FailsDeadService,
                    format!("h{host} passes with a dead service"),
                );
            }
        }
        if has_passed {
            self.note_pass(hook, config);
        }
    }

    pub(crate) fn note_pass(&mut self, hook: usize, config: Config) {
        let deployment = self.hooks[hook].deployment;
        self.judge.deployments[deployment].passed.insert(config);
        if config.value == self.deployments[deployment].config.value {
            self.judge.lift_halt(deployment);
        }
    }

    /// Judges the halts that have begun with the last decision.
    pub(crate) fn check_halts(&mut self) {
        for deployment in 0..self.deployments.len() {
            let halt = self
                .cluster
                .replica
                .find_halt(&self.deployments[deployment].group);
            let earlier = std::mem::replace(
                &mut self.judge.deployments[deployment].shown_halt,
                halt.clone(),
            );

            // A halt that moves to another host is not new.
            if let Some((host, value)) = halt
                && earlier.is_none_or(|(_, halted)| halted != value)
            {
                let hook = self.hosts[self.find_host(&host)].hooks.start + deployment;
                self.check_halt(hook, &value);
            }
        }
    }

    fn check_halt(&mut self, hook: usize, value: &str) {
        let grant = &self.judge.grants[hook];
        let host = self.hooks[hook].host;
        let is_of_good_change =
            grant.config.is_good() && grant.config.value.number.to_string() == value;
        let is_of_earlier_turn = grant.time == self.now;
        if !is_of_good_change || is_of_earlier_turn || self.may_lack_earlier_health(hook) {
            return;
        }

        if !self.may_halt_good_change(hook) {
            let detail = format!(
                "h{host} halts a good change (it was down before: {})",
                grant.was_down
            );
            self.fail(Promise::BlamesOnlyBadChanges, detail);
        }
        self.count("judged: halt of a good change");
    }

    fn has_visibly_killed_service(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let grant = &self.judge.grants[id];
        let is_dead = hook.instance.is_some_and(|instance| {
            self.judge.instances[instance]
                .killed
                .has_lasted(self.check_delay(instance) + STEP, self.now)
        });
        is_dead && grant.was_healthy && !self.may_pass_dead_service(id)
    }
}
