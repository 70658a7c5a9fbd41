//! The true history of each instance, host and turn. A time of 0 means that the event has never happened.

use oxetcd_fleet::rollout::{Cause, Group};

use super::super::config::{Config, Service};
use super::super::services::Process;
use super::super::{Millis, STEP, World};
use super::allowances::{REPORT_LAG, SILENCE};

/// The last period in which a condition has held.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Period {
    pub(super) start: Millis,
    pub(super) end: Millis,
}

#[derive(Clone, Debug, Default)]
pub(super) struct InstanceHistory {
    /// It worked, its host reached the cluster, and it was announced or was the replica of an announced primary.
    pub(super) healthy: Period,
    /// It worked, whether or not it was announced.
    working: Period,
    /// The last time at which it was announced after a step in which it had worked. Unlike `healthy`, this includes a
    /// recovery that has lasted for less than a step.
    pub(super) seen_working_at: Millis,
    /// It failed because of its host, its files or an operator.
    pub(super) own_fault: Period,
    /// It failed for any reason.
    pub(super) fault: Period,
    /// It failed because of its files.
    pub(super) killed: Period,
    /// The last time at which a fault ended its health.
    pub(super) lost_at: Millis,
    /// The time until which the cluster may take it for healthy after that fault.
    pub(super) unnoticed_until: Millis,
    /// The time since which the cluster must know it as an instance of a redundant service.
    pub(super) known_since: Option<Millis>,
    /// The last time at which a hook restarted it.
    pub(super) restarted_at: Millis,
    /// The last time at which a fault of its host failed such a restart.
    pub(super) failed_start_at: Millis,
    /// Whether an operator has stopped it.
    pub(super) is_stopped: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct HostHistory {
    pub(super) disconnected_at: Millis,
    unheard: Period,
    /// The last time at which it had sent nothing for long enough to count as silent.
    pub(super) silent_at: Millis,
    /// The last time at which it was drained for any cause.
    pub(super) drained_at: Millis,
    /// The last time at which an operator drained, released or forgot it, which ends its turns.
    pub(super) dismissed_at: Millis,
    /// The last time at which an operator forgot it, or released it while it was unreachable.
    pub(super) forgotten_at: Millis,
    pub(super) reboot: Grant,
}

/// A turn or a reboot, with the true circumstances of its grant.
#[derive(Clone, Debug, Default)]
pub(super) struct Grant {
    pub(super) time: Millis,
    /// The time of the first grant, if this one continues an unfinished change.
    pub(super) first_time: Millis,
    pub(super) config: Config,
    /// The index of the keys that the hook had read.
    pub(super) index: u64,
    /// The host's instances that the cluster must have seen as healthy.
    pub(super) healthy: Vec<usize>,
    /// Whether all affected instances were among those.
    pub(super) was_healthy: bool,
    /// Whether the cluster must have seen that the hook's service was down.
    pub(super) was_down: bool,
    /// Whether the cluster must have seen that service as healthy on another host without a turn.
    pub(super) had_healthy_peer: bool,

    /// Whether root has overridden this change or reboot.
    pub(super) is_overridden: bool,
    /// The files for which root has last overridden a wait.
    override_for: Option<Config>,
    pub(super) has_reported_failure: bool,
    pub(super) rollbacks: u32,
    /// Whether the same files were granted before, for example with a response that was lost.
    pub(super) is_repeated: bool,
    /// Whether the cluster must have known that the host had the primary of the web service.
    pub(super) is_of_primary: bool,
}

impl Period {
    pub(super) fn record(&mut self, holds: bool, now: Millis) {
        if holds {
            if self.end + STEP < now {
                self.start = now;
            }
            self.end = now;
        }
    }

    /// Returns whether the condition holds now, and has held for this long.
    pub(super) fn has_lasted(self, duration: Millis, now: Millis) -> bool {
        self.end == now && self.start + duration <= now
    }
}

impl World {
    pub(crate) fn record_history(&mut self) {
        for host in 0..self.hosts.len() {
            let is_unheard = !self.is_connected(host);
            let history = &mut self.judge.hosts[host];
            history.unheard.record(is_unheard, self.now);

            // A connection between two outages can be too short to deliver a report.
            let limit = SILENCE - 2 * REPORT_LAG;
            let report = self.cluster.reports.get(&self.hosts[host].name);
            let is_report_old = report.is_some_and(|report| report.age.as_millis() > limit.into());
            if history.unheard.has_lasted(limit, self.now) || is_unheard && is_report_old {
                history.silent_at = self.now;
            }

            if !self.is_connected(host) {
                self.judge.hosts[host].disconnected_at = self.now;
            }
            if !self.cluster.own_records[host].drains.is_empty() {
                self.judge.hosts[host].drained_at = self.now;
            }
        }
        if self.balancer.is_failing || self.balancer.broken_until > self.now {
            self.judge.balancer_failed_at = self.now;
        }
        self.judge
            .dependency_fault
            .record(self.dependency_fails_until > self.now, self.now);

        for id in 0..self.instances.len() {
            self.record_instance(id);
        }
        for id in 0..self.instances.len() {
            if self.judge.instances[id].known_since.is_none() && self.has_shown_redundancy(id) {
                self.judge.instances[id].known_since = Some(self.now);
            }
            self.check_unverified_traffic(id);
        }
    }

    fn record_instance(&mut self, id: usize) {
        let now = self.now;
        let instance = &self.instances[id];
        let host = &self.hosts[instance.host];
        self.judge.instances[id].is_stopped &= instance.process == Process::Stopped;

        let is_connected = self.is_connected(instance.host);
        let announcing = self
            .primary
            .filter(|_| instance.service == Service::Database)
            .unwrap_or(id);
        let is_announced = self.instances[announcing].deadline.is_some()
            && self.instances[announcing].announcer.has_written
            && self.is_connected(self.instances[announcing].host);
        let is_working = instance.is_working;
        let is_healthy = is_working && is_connected && is_announced;

        let has_own_fault = self.has_own_fault(id)
            || self.judge.instances[id].is_stopped
            || self.has_hidden_successor(id);
        let has_fault = has_own_fault || self.lacks_dependency(id);
        let is_killed = self.is_killed_by_config(id);
        let is_cut_off =
            !is_connected && (host.is_on() || !self.has_drain(instance.host, Cause::Reboot));
        let delay = self.detection_delay(id);

        let history = &mut self.judge.instances[id];
        let was_healthy = history.healthy.end + STEP == now;
        let looked_healthy = was_healthy
            || history.unnoticed_until >= now && history.lost_at + delay > history.unnoticed_until;
        if looked_healthy && (has_fault || is_cut_off) {
            if was_healthy {
                history.lost_at = now;
            }
            history.unnoticed_until = now + delay;
        }
        if is_announced && is_connected && history.working.end + STEP == now {
            history.seen_working_at = now;
        }
        history.working.record(is_working, now);
        history.healthy.record(is_healthy, now);
        history.own_fault.record(has_own_fault, now);
        history.fault.record(has_fault, now);
        history.killed.record(is_killed, now);
    }

    pub(super) fn note_turn_grant(&mut self, id: usize, config: Config) {
        let hook = &self.hooks[id];
        let earlier = &self.judge.grants[id];
        let healthy = self.list_visibly_healthy(hook.host);
        let is_unfinished = hook.is_command_pending;
        let had_healthy_peer = self
            .list_other_hooks(id)
            .any(|other| self.is_idle_and_healthy(other));

        self.judge.grants[id] = Grant {
            time: self.now,
            first_time: if is_unfinished {
                earlier.first_time
            } else {
                self.now
            },
            config,
            index: hook.index,
            was_healthy: !is_unfinished
                && hook.good.is_some()
                && self
                    .list_affected(id)
                    .iter()
                    .all(|instance| healthy.contains(instance)),
            was_down: self.is_visibly_down(id) && (!is_unfinished || earlier.was_down),
            had_healthy_peer,

            healthy,
            is_overridden: earlier.override_for == Some(config),
            override_for: earlier.override_for,
            has_reported_failure: false,
            rollbacks: 0,
            is_repeated: earlier.config == config,
            is_of_primary: false,
        };
    }

    fn is_idle_and_healthy(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let has_turn = self.cluster.own_records[hook.host]
            .turns
            .contains(&self.deployments[hook.deployment].group);
        let is_healthy = |instance: usize| {
            self.judge.instances[instance].known_since.is_some()
                && self.list_visibly_healthy(hook.host).contains(&instance)
        };
        let is_registered = self.judge.hosts[hook.host].dismissed_at == 0;
        is_registered && !has_turn && hook.instance.is_some_and(is_healthy)
    }

    pub(crate) fn note_reboot_grant(&mut self, host: usize) {
        self.judge.hosts[host].reboot.healthy = self.list_visibly_healthy(host);
        self.judge.hosts[host].reboot.time = self.now;
    }

    /// Records the start of a rollback.
    pub(crate) fn note_rollback(&mut self, hook: usize) {
        let healthy = self.list_visibly_healthy(self.hooks[hook].host);
        let is_new_decision = !self.may_roll_back_unasked(hook);
        let grant = &mut self.judge.grants[hook];
        grant.rollbacks += 1;
        if is_new_decision {
            grant.time = self.now;
            grant.healthy = healthy;
        }
    }

    pub(super) fn note_override(&mut self, host: usize, only: Option<&Group>) {
        self.judge.hosts[host].reboot.is_overridden |=
            only.is_none() && self.hosts[host].reboot.is_some();
        for hook in self.hosts[host].hooks.clone() {
            let group = &self.deployments[self.hooks[hook].deployment].group;
            if only.is_none_or(|only| only == group) {
                self.judge.grants[hook].override_for = Some(self.hooks[hook].wanted);
            }
        }
    }

    pub(super) fn note_drain(&mut self, host: usize) {
        self.judge.hosts[host].dismissed_at = self.now;
    }

    pub(super) fn note_release(&mut self, host: usize, is_forgotten: bool) {
        let history = &mut self.judge.hosts[host];
        history.dismissed_at = self.now;
        if is_forgotten || history.disconnected_at + REPORT_LAG + STEP >= self.now {
            history.forgotten_at = self.now;
        }

        for id in self.hosts[host].instances.clone() {
            self.forget_instance(id);
        }

        // A rollout's records end with its last host.
        if self.read_overview().rollouts.len() < self.deployments.len() {
            self.note_lost_records(0);
        }
    }

    pub(super) fn note_resume(&mut self, group: &Group) {
        for (deployment, history) in self.deployments.iter().zip(&mut self.judge.deployments) {
            if deployment.group == *group {
                history.failed_on = None;
                history.resumed_at = self.now;
            }
        }
    }

    pub(super) fn note_pause(&mut self, group: &Group, is_paused: bool) {
        for (deployment, history) in self.deployments.iter().zip(&mut self.judge.deployments) {
            if deployment.group == *group {
                history.is_paused = is_paused;
            }
        }
    }

    pub(crate) fn note_deliberate_stop(&mut self, id: usize) {
        self.judge.instances[id].is_stopped = true;
        self.forget_instance(id);
    }

    /// Records that the cluster lacks what it would have learned since this time.
    pub(crate) fn note_lost_records(&mut self, since: Millis) {
        self.judge.records_lost_at = self.now;
        self.judge.forget_successes();

        for id in 0..self.instances.len() {
            if self.judge.instances[id]
                .known_since
                .is_none_or(|known| known > since)
            {
                self.forget_instance(id);
            }
        }
        for (deployment, history) in self.deployments.iter().zip(&mut self.judge.deployments) {
            history.failed_on = None;
            history.is_paused = false;
            history.shown_halt = self.cluster.replica.find_halt(&deployment.group);
        }
    }

    fn forget_instance(&mut self, id: usize) {
        self.judge.instances[id].known_since = None;
        self.judge.instances[id].healthy.start = self.now;

        // A single instance is no redundant service.
        let known: Vec<usize> = self
            .peers(id)
            .filter(|peer| self.judge.instances[*peer].known_since.is_some())
            .collect();
        if let [last] = known[..] {
            self.judge.instances[last].known_since = None;
        }
    }
}
