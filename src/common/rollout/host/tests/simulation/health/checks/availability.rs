//! The checks of each moment at which a turn, a reboot or a drain takes an instance out.

use super::super::World;
use super::super::config::{Effect, Service};
use super::Promise;
use super::history::Grant;
use crate::host::deployer::TrialKind;

impl World {
    /// Judges the moment at which a hook's command stops its service.
    pub(crate) fn check_restart(&mut self, hook: usize, instance: usize) {
        let grant = self.judge.grants[hook].clone();
        self.check_stop(instance, Some(hook), &grant);

        self.judge.grants[hook].healthy.clear();
        let history = &mut self.judge.instances[instance];
        history.restarted_at = self.now;
        if self.instances[instance].cannot_restart_until > self.now {
            history.failed_start_at = self.now;
        }
    }

    /// Judges the moment at which the next version of a hook interrupts a turn.
    pub(crate) fn check_interruption(&mut self, id: usize) {
        let hook = &self.hooks[id];
        let is_rollback = hook
            .trial
            .as_ref()
            .is_some_and(|trial| trial.kind == TrialKind::Rollback);
        let is_first = !hook.has_failed_rollback;

        if is_rollback && is_first && self.deployments[hook.deployment].is_from_key {
            self.fail(
                Promise::FinishesRollback,
                format!("an edit interrupts the rollback of h{}", hook.host),
            );
        }
    }

    pub(crate) fn check_reboot(&mut self, host: usize) {
        let grant = self.judge.hosts[host].reboot.clone();
        for instance in self.hosts[host].instances.clone() {
            self.check_stop(instance, None, &grant);
        }
    }

    /// Judges a `host drain` that was accepted without `--force`.
    pub(super) fn check_drain(&mut self, host: usize) {
        for id in self.list_visibly_healthy(host) {
            if self.instances[id].deadline.is_none() {
                continue;
            }

            self.count("judged: drain of a healthy instance");
            if self.is_last_instance(id, self.now) {
                self.fail(
                    Promise::KeepsLastInstance,
                    format!("the drain of h{host} withdraws the last instance"),
                );
            }
        }
    }

    /// Fails if a named service is announced anew in a turn although its `verify` cannot have passed.
    pub(super) fn check_unverified_traffic(&mut self, id: usize) {
        let instance = &self.instances[id];
        if !instance.is_working || instance.config.effect() != Effect::WrongResponses {
            return;
        }
        let Some(hook) = self.hooks.iter().position(|hook| hook.instance == Some(id)) else {
            return;
        };

        let grant = &self.judge.grants[hook];
        let is_first_try = grant.was_healthy
            && grant.rollbacks == 0
            && grant.config == instance.config
            && self.hooks[hook].turn.is_some();
        let is_announced_anew = instance.announcer.has_written
            && instance.announcer.settling_since > Some(self.judge.instances[id].restarted_at)
            && instance.announcer.is_bound;
        if is_first_try && self.names_services(hook) {
            self.count("judged: unverified service");
            if is_announced_anew {
                self.fail(
                    Promise::LosesNoRequest,
                    format!(
                        "{} is announced before verify has passed",
                        self.instances[id].key
                    ),
                );
            }
        }
    }

    fn check_stop(&mut self, id: usize, hook: Option<usize>, grant: &Grant) {
        let instance = &self.instances[id];
        let was_serving = instance.is_working
            && grant.healthy.contains(&id)
            && instance.service != Service::Database;
        if !was_serving || grant.is_overridden || self.is_void(instance.host, grant) {
            return;
        }

        let action = match hook {
            None => "a reboot",
            Some(_) if grant.rollbacks > 0 => "a rollback",
            Some(_) => "a turn",
        };
        let key = instance.key.clone();
        if self.judge.instances[id].known_since.is_some() {
            self.count("judged: stop of a redundant instance");
        }
        if self.is_last_instance(id, grant.time) {
            self.fail(
                Promise::KeepsLastInstance,
                format!("{action} stops the last instance, {key}"),
            );
        }
        if self.is_needed_for_minimum(id, grant.time) {
            self.fail(
                Promise::KeepsMinimum,
                format!("{action} stops {key}, which the minimum needs"),
            );
        }

        if self
            .peers(id)
            .any(|peer| self.serves(peer) && self.instances[peer].deadline.is_some())
            && !self.may_stop_with_traffic(id, hook, grant)
        {
            self.count("judged: traffic at a stop");
            if self.gets_traffic(id) {
                self.fail(
                    Promise::LosesNoRequest,
                    format!("{action} stops {key}, which gets traffic"),
                );
            }
        }
    }

    fn is_last_instance(&self, id: usize, granted: u64) -> bool {
        let is_redundant = self.judge.instances[id]
            .known_since
            .is_some_and(|known| known <= granted);
        is_redundant
            && !self
                .peers(id)
                .any(|peer| self.serves(peer) || self.could_rely_on(peer, granted))
    }

    fn is_needed_for_minimum(&self, id: usize, granted: u64) -> bool {
        let remaining = self
            .peers(id)
            .filter(|peer| self.serves(*peer) || self.could_rely_on(*peer, granted));

        // `host forget` declares that a member has left, until its instance serves again.
        let has_left = |peer: &usize| {
            let known_since = self.judge.instances[*peer].known_since;
            self.judge.hosts[self.instances[*peer].host].forgotten_at > 0
                && known_since.is_none_or(|known| known > granted)
        };
        let size = self.hosts.len() - self.peers(id).filter(has_left).count();

        let required = self.count_required_among(id, size);
        required > 1 && remaining.count() < required
    }

    fn serves(&self, id: usize) -> bool {
        self.instances[id].is_working && self.gets_traffic(id)
    }
}
