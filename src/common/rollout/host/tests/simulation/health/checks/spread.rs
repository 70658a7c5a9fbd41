//! The checks of each turn that is granted, which limit how far a bad change can spread.

use oxetcd_fleet::rollout::View;

use super::super::World;
use super::super::config::Effect;
use super::Promise;
use crate::host::deployer::TrialKind;

impl World {
    pub(super) fn check_grant(&mut self, hook: usize) {
        self.check_halted_value(hook);
        if self.judge.grants[hook].was_healthy {
            if self
                .list_other_hooks(hook)
                .any(|other| self.is_in_repair(other))
            {
                self.count("judged: turn beside a repair");
            }
            self.check_concurrency(hook);
            self.check_updated_hosts(hook);
        }
    }

    /// Records that the cluster has accepted the report of a failure.
    pub(super) fn note_failure(&mut self, hook: usize, view: &View) {
        let grant = &mut self.judge.grants[hook];
        let is_repeated = std::mem::replace(&mut grant.has_reported_failure, true);
        let number = self.hooks[hook].deployment;
        let deployment = &self.deployments[number];

        let is_current = *view == deployment.config.to_view(deployment.index);
        let is_bad = deployment.config.value.effect != Effect::Good;
        if is_current
            && is_bad
            && !is_repeated
            && grant.was_healthy
            && !self.may_excuse_failure(hook)
        {
            self.judge.deployments[number].failed_on.get_or_insert(hook);
            self.judge.attempts[hook].convicted = Some(view.index);
            self.count("judged: failure that must halt");
        }
    }

    fn check_halted_value(&mut self, id: usize) {
        let hook = &self.hooks[id];
        let grant = &self.judge.grants[id];
        let history = &self.judge.deployments[hook.deployment];
        let value = grant.config.value;
        if self.may_repeat_value(id) {
            return;
        }

        let has_failed = history.failed_on.is_some_and(|failed| failed != id)
            && value == self.deployments[hook.deployment].config.value;
        let shown_halt = self
            .cluster
            .replica
            .find_halt(&self.deployments[hook.deployment].group);
        let is_shown = shown_halt.is_some_and(|(host, halted)| {
            host != self.hosts[hook.host].name && halted == value.number.to_string()
        });
        if has_failed || is_shown && grant.was_healthy {
            self.fail(
                Promise::RespectsHalt,
                format!("h{} may begin the halted value {}", hook.host, value.number),
            );
        }
    }

    fn check_concurrency(&mut self, id: usize) {
        let deployment = self.hooks[id].deployment;
        let config = self.judge.grants[id].config;
        let changing: Vec<usize> = self
            .list_other_hooks(id)
            .filter(|other| {
                let grant = &self.judge.grants[*other];
                // The start of a service that is down belongs to no grant.
                let trial = self.hooks[*other].trial.as_ref();
                let is_start = trial.is_some_and(|trial| trial.kind == TrialKind::Restart);
                self.hooks[*other].turn.is_some()
                    && !is_start
                    && grant.was_healthy
                    && grant.rollbacks <= 1
                    && !self.is_void(self.hooks[*other].host, grant)
            })
            .collect();
        if changing.is_empty() {
            return;
        }

        self.count("judged: concurrent turns");
        let detail = format!("hook {id} may begin beside the hooks {changing:?}");
        if changing.len() >= self.deployments[deployment].at_once as usize {
            self.fail(Promise::RespectsAtOnce, detail);
        } else if !self.may_count_as_tried(id)
            && changing
                .iter()
                .any(|other| self.judge.grants[*other].config == config)
        {
            self.fail(Promise::TriesOnOneHost, detail);
        }
    }

    fn check_updated_hosts(&mut self, id: usize) {
        let grant = &self.judge.grants[id];

        // A host that only replaces its lost files runs this change already.
        let asking = &self.hooks[id];
        if asking.good == Some(grant.config) && asking.files == asking.good {
            return;
        }

        let is_victim = |other: &usize| {
            let hook = &self.hooks[*other];
            let has_passed = hook.good == Some(grant.config)
                && !hook.is_command_pending
                && self.judge.grants[*other].was_healthy;
            let is_dead = hook.instance.is_some_and(|instance| {
                let history = &self.judge.instances[instance];
                history.known_since.is_some()
                    && history
                        .killed
                        .has_lasted(self.detection_delay(instance), self.now)
            });
            has_passed && is_dead && !self.may_have_ended_observation(*other, id)
        };

        let victim = self.list_other_hooks(id).find(is_victim);
        if let Some(victim) = victim
            && !grant.is_overridden
        {
            let detail = format!(
                "h{} may begin a change that has killed h{}",
                self.hooks[id].host, self.hooks[victim].host
            );
            self.fail(Promise::StopsAfterLateFailure, detail);
        }
    }

    /// Lists the same hook on the other hosts.
    pub(super) fn list_other_hooks(&self, id: usize) -> impl Iterator<Item = usize> {
        (0..self.hooks.len()).filter(move |other| {
            *other != id && self.hooks[*other].deployment == self.hooks[id].deployment
        })
    }
}
