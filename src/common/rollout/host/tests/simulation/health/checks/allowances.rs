//! Everything that the checks tolerate: the time that the cluster needs to notice something, and the limits of the rules.

use oxetcd_fleet::rollout::Cause;

use super::super::announcers::Life;
use super::super::cluster::TICK_INTERVAL;
use super::super::config::{Effect, Service};
use super::super::{Millis, SECOND, STEP, World};
use super::history::Grant;

/// The longest time that a report takes to reach the leader.
pub(crate) const REPORT_LAG: Millis = SECOND;

/// The time in which everything must finish once the faults have stopped.
pub(crate) const FINISH_LIMIT: Millis = 600 * SECOND;

/// The time after which the manual calls a host silent.
pub(super) const SILENCE: Millis = 10 * SECOND;

/// The time in which a hook's step reaches the cluster, even if some requests are lost.
const STEP_DELAY: Millis = 8 * SECOND;

/// The time in which an idle hook repeats its last step.
pub(super) const STEP_INTERVAL: Millis = 30 * SECOND + STEP_DELAY;

impl World {
    /// Returns **the detection delay**: the time for which the cluster may take a failed instance for healthy.
    ///
    /// For a failed service, that is `check-interval` times `check-failures`. For a host that is dead or cut off, it is 10 s.
    /// The way of a report and of a commit adds 1.5 s.
    pub(crate) fn detection_delay(&self, id: usize) -> Millis {
        let instance = &self.instances[id];
        let delay = if self.is_connected(instance.host) {
            self.check_delay(id)
        } else {
            SILENCE
        };
        delay + REPORT_LAG + STEP
    }

    /// Returns the time in which an instance's own announcer notices a failure.
    pub(super) fn check_delay(&self, id: usize) -> Millis {
        let announcer = &self.instances[id].announcer;
        announcer.check_interval * announcer.check_failures
    }

    /// Returns the time for which two instances must serve together before the cluster has to protect their service. That
    /// is a check's interval and timeout. A declaration only has to arrive.
    pub(crate) fn redundancy_delay(&self) -> Millis {
        let announcer = &self.instances[0].announcer;
        let check_period = if announcer.declares_redundancy {
            0
        } else {
            2 * announcer.check_interval
        };
        check_period + 2 * REPORT_LAG + 2 * TICK_INTERVAL
    }

    pub(super) fn has_shown_redundancy(&self, id: usize) -> bool {
        // A new leader observes nothing until all hosts have reported, or the time for that has passed.
        let last_start = self.cluster.quorum_at.max(self.judge.records_lost_at);
        let delay = self.redundancy_delay();
        let was_observed = last_start == 0 || self.now >= last_start + SILENCE + delay;

        let has_served = |id: usize| self.judge.instances[id].healthy.has_lasted(delay, self.now);
        let has_newcomer = self
            .peers(id)
            .any(|peer| self.judge.instances[peer].healthy.start + delay > self.now);
        self.instances[id].service != Service::Database
            && was_observed
            && !has_newcomer
            && has_served(id)
            && self.peers(id).any(has_served)
    }

    /// Lists the instances of a host whose recovery, if they had failed, is no longer news to the cluster.
    pub(super) fn list_visibly_healthy(&self, host: usize) -> Vec<usize> {
        if self.judge.hosts[host].drained_at == self.now
            || self.judge.hosts[host].dismissed_at == self.now
        {
            return Vec::new();
        }

        self.hosts[host]
            .instances
            .clone()
            .filter(|id| {
                self.judge.instances[*id]
                    .healthy
                    .has_lasted(self.detection_delay(*id), self.now)
            })
            .collect()
    }

    /// Returns whether the cluster must have noticed that a hook's service is down. If the hook affects further services,
    /// only the `verify` of a current agent can tell which one is its own.
    pub(crate) fn is_visibly_down(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let is_down = |id: usize| {
            let history = &self.judge.instances[id];
            let delay = self.detection_delay(id);
            let was_connected = self.judge.hosts[hook.host].disconnected_at + delay < self.now;
            history.known_since.is_some()
                && history.fault.has_lasted(delay, self.now)
                && was_connected
                && self.instances[id].deadline.is_none()
        };

        let can_tell = self.deployments[hook.deployment].has_verify;
        hook.instance.is_some_and(is_down)
            && (can_tell || self.list_affected(id).into_iter().all(is_down))
    }

    /// Returns whether the cluster no longer knows a turn or a reboot, because of an operator's command or a restore.
    pub(super) fn is_void(&self, host: usize, grant: &Grant) -> bool {
        self.judge.hosts[host]
            .dismissed_at
            .max(self.judge.records_lost_at)
            >= grant.time
    }

    /// Returns whether a grant could rely on a peer that does not serve now. A grant is not revoked, so this covers a fault
    /// and an operator's command that came later.
    pub(super) fn could_rely_on(&self, peer: usize, granted: Millis) -> bool {
        let instance = &self.instances[peer];
        let history = &self.judge.instances[peer];
        let host = &self.judge.hosts[instance.host];

        // No announcer waits for a balancer that is failing.
        let awaits_balancer = history.healthy.end == self.now
            && self.judge.balancer_failed_at + self.balancer.reload_time + STEP >= granted;

        // An operator who releases a host at work takes the risk that it goes out too.
        let has_void_turn = self.hosts[instance.host]
            .hooks
            .clone()
            .map(|hook| &self.judge.grants[hook])
            .chain([&host.reboot])
            .any(|grant| {
                history.healthy.end + self.detection_delay(peer) >= granted
                    && grant.time > 0
                    && (host.dismissed_at >= grant.time || grant.is_overridden)
            });

        let is_starting = self.may_hide_restart(peer)
            && history.restarted_at + self.detection_delay(peer) >= granted;
        history.unnoticed_until >= granted
            || is_starting
            || host.dismissed_at >= granted
            || awaits_balancer
            || has_void_turn
    }

    /// Returns whether a rollback is part of its turn, and so may restart the last instance. That holds until its command has
    /// succeeded in this run of the hook, because the service may still use the failed files.
    pub(super) fn may_roll_back_unasked(&self, id: usize) -> bool {
        !self.hooks[id].has_run_rollback
    }

    /// Returns whether a turn may end while its service is still starting. Without `verify`, and with an
    /// announcer that keeps running, only the next check shows the restart.
    fn may_hide_restart(&self, id: usize) -> bool {
        let is_blind = |hook: usize| {
            self.hooks[hook].instance == Some(id)
                && !self.deployments[self.hooks[hook].deployment].has_verify
        };
        !self.instances[id].announcer.is_bound && (0..self.hooks.len()).any(is_blind)
    }

    /// Returns whether an instance may still get traffic when it stops. `hook` is none for a reboot.
    pub(super) fn may_stop_with_traffic(
        &self,
        id: usize,
        hook: Option<usize>,
        grant: &Grant,
    ) -> bool {
        let instance = &self.instances[id];
        // The retry of a hook that has never passed needs no turn, and so withdraws nothing.
        let is_first_run = hook.is_some_and(|hook| self.hooks[hook].good.is_none());
        if is_first_run {
            return true;
        }

        // Without an early withdrawal, only the unit's stop removes the key, and its wait is bounded.
        let is_withdrawn_early = hook.is_none_or(|hook| {
            self.names_services(hook)
                && self.judge.instances[id].known_since.is_some()
                && grant.rollbacks == 0
        });
        let was_delayed = self
            .judge
            .balancer_failed_at
            .max(self.judge.hosts[instance.host].disconnected_at)
            >= grant.time;
        let has_lost_peer = self
            .peers(id)
            .any(|peer| self.judge.instances[peer].unnoticed_until >= grant.time);
        (!is_withdrawn_early || has_lost_peer) && (!instance.announcer.is_bound || was_delayed)
    }

    /// Returns whether a good change may fail on a host: an affected service had a fault during the turn.
    pub(super) fn may_fail_good_change(&self, hook: usize) -> bool {
        let since = self.judge.grants[hook].first_time;
        let had_fault = self.list_affected(hook).into_iter().any(|id| {
            // A restart cures the faults that ended with it.
            let fault_end = self.judge.instances[id].fault.end;
            if self.hooks[hook].instance == Some(id) {
                fault_end > self.judge.instances[id].restarted_at
                    || self.judge.instances[id].failed_start_at >= since
            } else {
                let is_withheld_as_faulty = self.instances[id].config.effect()
                    == Effect::WrongResponses
                    && self.is_kept_out(id);
                is_withheld_as_faulty || fault_end + self.detection_delay(id) >= since
            }
        });

        had_fault || self.may_miss_takeover(hook)
    }

    /// Returns whether a former primary may wait for its role although another host has it, because the cluster has lost the
    /// records of its turn. It then needs its rollback, or a switchover.
    pub(crate) fn may_miss_takeover(&self, hook: usize) -> bool {
        let host = &self.judge.hosts[self.hooks[hook].host];
        let lost_at = host.forgotten_at.max(self.judge.records_lost_at);
        lost_at >= self.judge.grants[hook].first_time
            && self.hooks[hook]
                .owed
                .iter()
                .any(|id| self.instances[*id].service == Service::Database)
    }

    /// Returns whether the database has moved to a host that cannot announce it. That counts as a fault of the other instances.
    pub(crate) fn has_hidden_successor(&self, id: usize) -> bool {
        let is_hidden = |primary: usize| {
            self.is_kept_out(primary)
                || self.has_quorum() && !self.is_connected(self.instances[primary].host)
                || self.has_own_fault(primary)
        };
        self.instances[id].service == Service::Database
            && self
                .primary
                .is_some_and(|primary| primary != id && is_hidden(primary))
    }

    /// Returns whether a repair may need an override. Without `services`, it counts as a restart of the host's other service,
    /// which may be the last instance.
    pub(crate) fn may_need_override(&self, hook: usize) -> bool {
        let is_up = |id: usize| self.instances[id].is_working && !self.is_kept_out(id);
        let is_last = |id: usize| {
            is_up(id)
                && self.peers(id).filter(|peer| is_up(*peer)).count() < self.count_required(id)
        };
        self.hooks[hook].instance.is_some_and(|own| !is_up(own))
            && self.list_affected(hook).into_iter().any(is_last)
    }

    /// Returns whether a turn may pass although its service has died: the host was drained, or the service was not yet
    /// known to be redundant, so that its loss looks like a takeover.
    pub(super) fn may_pass_dead_service(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let is_unknown = hook
            .instance
            .is_none_or(|instance| self.judge.instances[instance].known_since.is_none());

        // The turn does not wait for a service that was gone when it began. The observation of updated hosts covers that.
        let was_gone = hook.instance.is_some_and(|instance| {
            self.judge.instances[instance]
                .lost_at
                .abs_diff(self.judge.grants[id].time)
                <= STEP
        });
        is_unknown
            || was_gone
            || self.judge.hosts[hook.host].drained_at >= self.judge.grants[id].time
    }

    /// Returns whether the cluster has lost its record of how healthy a host was before its change.
    pub(super) fn may_lack_earlier_health(&self, hook: usize) -> bool {
        self.judge.hosts[self.hooks[hook].host]
            .dismissed_at
            .max(self.judge.records_lost_at)
            >= self.judge.grants[hook].first_time
    }

    /// Returns whether a good change may be halted, because nothing tells the host's fault from one that the change caused.
    pub(super) fn may_halt_good_change(&self, hook: usize) -> bool {
        let grant = &self.judge.grants[hook];
        self.list_affected(hook).into_iter().any(|id| {
            let history = &self.judge.instances[id];
            let was_known = grant.was_down
                && self.hooks[hook].instance == Some(id)
                && history.healthy.end.max(history.seen_working_at) < grant.time;
            let is_recent = |end: Millis| end + self.detection_delay(id) >= grant.first_time;
            !was_known
                && (is_recent(history.own_fault.end.max(history.failed_start_at))
                    || is_recent(history.fault.end) && self.may_mistake_shared_fault(hook))
        })
    }

    /// Returns whether a host may get a halted value, because it has that value already and cannot go back, or because
    /// its own check has halted the value without replacing a file.
    pub(super) fn may_repeat_value(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let has_no_way_back = !self.deployments[hook.deployment].rolls_back || hook.good.is_none();
        let halt = self.judge.deployments[hook.deployment].shown_halt.as_ref();
        let has_rejected = hook.wanted.effect() == Effect::Rejected
            && halt.is_some_and(|(host, _)| *host == self.hosts[hook.host].name);
        has_no_way_back && hook.is_command_pending || has_rejected
    }

    /// Returns whether a change has passed somewhere. The hook files of different hosts cannot be compared, so any edit that
    /// has passed with the same value stands for all edits.
    pub(super) fn may_count_as_tried(&self, hook: usize) -> bool {
        let config = self.judge.grants[hook].config;
        self.judge.deployments[self.hooks[hook].deployment]
            .passed
            .iter()
            .any(|passed| {
                *passed == config || passed.value == config.value && passed.file.number > 0
            })
    }

    /// Returns whether a halt may blame a good change for a fault of the shared dependency. It may unless all other hosts
    /// that lack the change have had the time to report that fault, and there is such a host.
    pub(super) fn may_mistake_shared_fault(&self, hook: usize) -> bool {
        let Some(id) = self.hooks[hook].instance else {
            return true;
        };
        let fault = self.judge.dependency_fault;

        let is_witness = |peer: usize| {
            let host = self.instances[peer].host;
            let is_untouched = self.hosts[host]
                .hooks
                .clone()
                .all(|hook| self.judge.grants[hook].time == 0);
            is_untouched
                && self.judge.instances[peer].known_since.is_some()
                && self.judge.instances[peer].lost_at == fault.start
                && !self.was_away(host, 2 * SECOND)
        };
        let are_all_heard = self
            .peers(id)
            .all(|peer| self.judge.hosts[self.instances[peer].host].disconnected_at < fault.start);
        let was_reported = self.lacks_dependency(id)
            && fault.has_lasted(self.detection_delay(id), self.now)
            && are_all_heard
            && self.peers(id).any(is_witness);

        // The cluster does not know the services of a new host, nor whether one of several that is down belongs to the hook.
        let is_ambiguous =
            self.list_affected(hook).len() > 1 && !self.judge.grants[hook].was_healthy;
        !was_reported || is_ambiguous || self.hooks[hook].good.is_none()
    }

    /// Returns whether a bad value's failure on a healthy host need not halt it: the value has passed somewhere, or other
    /// hosts have failed too, or the service has failed `verify` before its files were replaced, or an operator has taken
    /// the host out.
    pub(super) fn may_excuse_failure(&self, hook: usize) -> bool {
        let grant = &self.judge.grants[hook];
        let has_passed = self.judge.deployments[self.hooks[hook].deployment]
            .passed
            .iter()
            .any(|passed| passed.value == grant.config.value);
        let has_failing_peer = self
            .list_affected(hook)
            .into_iter()
            .flat_map(|id| self.peers(id))
            .any(|peer| self.may_look_failed(peer));
        let was_failing = self.hooks[hook].was_failing == Some(true);
        has_passed || has_failing_peer || was_failing || self.is_void(self.hooks[hook].host, grant)
    }

    fn may_look_failed(&self, id: usize) -> bool {
        let history = &self.judge.instances[id];
        let last_fault = history
            .fault
            .end
            .max(self.judge.hosts[self.instances[id].host].disconnected_at);
        last_fault > 0 && last_fault + SILENCE >= self.now
    }

    /// Returns whether the observation of an updated host may have ended: something else has taken its service out, or an
    /// operator has resumed the rollout, or the rollout has ended while the host that now asks was away or released. It
    /// does not begin before the updated host has reported its pass.
    pub(super) fn may_have_ended_observation(&self, updated: usize, asking: usize) -> bool {
        let hook = &self.hooks[updated];
        let grant = &self.judge.grants[updated];
        let had_other_turn = self.hosts[hook.host]
            .hooks
            .clone()
            .any(|other| self.judge.grants[other].time > grant.time && !self.names_services(other));
        let deployment = &self.deployments[hook.deployment];
        let was_written_before = deployment.history.contains(&grant.config.value);

        let is_unreported = self.cluster.own_records[hook.host]
            .turns
            .contains(&deployment.group);
        let was_left_out = self.judge.hosts[self.hooks[asking].host].dismissed_at > 0;

        had_other_turn
            || was_written_before
            || is_unreported
            || was_left_out
            || self.judge.deployments[hook.deployment].resumed_at >= grant.time
            || self.is_void(hook.host, grant)
            || self.was_away(hook.host, grant.time)
            || self.was_away(self.hooks[asking].host, grant.time)
    }

    /// Returns whether the cluster may not have known a host's hooks at the time of a change: the host was silent or new, or
    /// its records were removed.
    pub(super) fn may_not_know_hooks(&self, host: usize, changed_at: Millis) -> bool {
        let history = &self.judge.hosts[host];
        let lost_at = history.dismissed_at.max(self.judge.records_lost_at);
        let was_forgotten = lost_at > 0 && lost_at + STEP_INTERVAL >= changed_at;
        was_forgotten || history.silent_at > 0 && history.silent_at + STEP_DELAY >= changed_at
    }

    /// Returns whether the outcome of a change need not cover a host.
    pub(super) fn may_leave_out(&self, host: usize, changed_at: Millis) -> bool {
        self.has_drain(host, Cause::Operator) || self.may_not_know_hooks(host, changed_at)
    }

    /// Returns whether the cluster may hold the state of a host's services against its present files.
    pub(super) fn may_seem_harmed(&self, hook: usize) -> bool {
        let host = &self.hosts[self.hooks[hook].host];
        host.instances
            .clone()
            .any(|id| self.judge.instances[id].fault.end == self.now)
    }

    /// Returns whether an updated host is no longer observed, because something else has taken its service out or an operator
    /// has resumed the rollout.
    pub(super) fn may_overlook_loss(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let granted = self.judge.grants[id].time;
        let had_other_turn = self.hosts[hook.host]
            .hooks
            .clone()
            .any(|other| self.judge.grants[other].time > granted && !self.names_services(other));

        // If one of several services was down already, nothing shows that it belongs to the hook.
        let is_ambiguous = self.list_affected(id).len() > 1 && !self.judge.grants[id].was_healthy;

        // No check can notice a death after the next turn has begun to stop the announcer.
        let has_died_unchecked = hook.instance.is_some_and(|instance| {
            let died_at = self.judge.instances[instance].killed.start;
            matches!(self.instances[instance].announcer.life, Life::Stopping { since, .. } if since < died_at)
        });

        is_ambiguous
            || has_died_unchecked
            || had_other_turn
            || self.was_away(hook.host, granted)
            || self.judge.deployments[hook.deployment].resumed_at >= granted
    }

    /// Returns whether a bad value of the first deployment may show only after all hosts have passed.
    pub(crate) fn may_fail_late(&self, effect: Effect) -> bool {
        matches!(effect, Effect::DiesAfter(_) | Effect::CrashLoop)
            || effect == Effect::NeverWorks && self.may_hide_restart(0)
    }

    /// Returns whether a value may be among the last good ones, which a pause denies no host.
    pub(super) fn may_have_missed_value(&self, hook: usize, key: usize, value: usize) -> bool {
        self.judge.deployments[self.hooks[hook].deployment]
            .passed
            .iter()
            .any(|passed| passed.value.keys[key] == value)
    }

    fn was_away(&self, host: usize, since: Millis) -> bool {
        let history = &self.judge.hosts[host];
        history
            .disconnected_at
            .max(history.drained_at)
            .max(history.dismissed_at)
            >= since
    }
}
