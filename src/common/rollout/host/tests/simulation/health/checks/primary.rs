//! The checks of each turn of a service with a primary: the primary goes last, and alone.

use super::super::{Millis, SECOND, STEP, World};
use super::Promise;
use super::allowances::{REPORT_LAG, SILENCE};

/// The time after a fault in which a host may still count as down, or its report as missing. By the
/// manual, a recovery counts once it has lasted 30 s, and a new leader first waits for the reports.
const RECOVERY_TIME: Millis = SILENCE + REPORT_LAG + 30 * SECOND;

/// The time after a switchover at which the cluster must know the new primary.
const SWITCHOVER_DELAY: Millis = 4 * SECOND + REPORT_LAG + STEP;

impl World {
    pub(super) fn check_primary(&mut self, id: usize) {
        let grant = &self.judge.grants[id];
        let is_ordinary = grant.was_healthy && !grant.is_overridden && self.is_undisturbed(id);
        if self.web_primary.is_none() || self.hooks[id].deployment != 0 || !is_ordinary {
            return;
        }

        let is_primary = self.has_known_primary(id);
        self.judge.grants[id].is_of_primary = is_primary;
        if is_primary {
            self.count("judged: turn of the primary");
        }

        for other in Vec::from_iter(self.list_other_hooks(id)) {
            let involves_primary = is_primary || self.judge.grants[other].is_of_primary;
            if involves_primary && self.is_in_first_try(other) {
                let detail = format!("hook {id} may begin beside hook {other}");
                self.fail(Promise::ChangesPrimaryAlone, detail);
            } else if is_primary && self.awaits_turn(other, id) {
                let detail = format!("the primary's hook {id} may begin before hook {other}");
                self.fail(Promise::ChangesPrimaryLast, detail);
            }
        }
    }

    /// Returns whether the hook's instance is the primary, and has been for long enough or since before
    /// the end of the previous turn.
    fn has_known_primary(&mut self, id: usize) -> bool {
        let Some(primary) = &self.web_primary else {
            return false;
        };
        if self.hooks[id].instance != Some(primary.holder) {
            return false;
        }
        if primary.since + SWITCHOVER_DELAY <= self.now {
            return true;
        }

        let precedes_pass = primary.since < primary.last_pass_at;
        if precedes_pass {
            self.count("judged: primary from the previous turn");
        }
        precedes_pass
    }

    fn is_in_first_try(&self, id: usize) -> bool {
        let grant = &self.judge.grants[id];
        self.hooks[id].turn.is_some()
            && grant.was_healthy
            && grant.rollbacks == 0
            && self.has_been_reachable(id)
            && !self.is_void(self.hooks[id].host, grant)
    }

    /// Returns whether the hook `id` has yet to try the values that `primary` was granted, and nothing hinders it.
    fn awaits_turn(&self, id: usize, primary: usize) -> bool {
        let hook = &self.hooks[id];
        let config = self.judge.grants[primary].config;
        let lacks_values = hook
            .good
            .is_some_and(|good| good.value != config.value && !good.renders_like(config));

        // A release lasts until the host's next turn, and a halt lets only the failed host retry.
        let is_released = self.judge.hosts[hook.host].dismissed_at > self.judge.grants[id].time;
        let halt = self.cluster.replica.find_halt(&self.deployments[0].group);

        // A pause lets an undo pass only on the hosts that have the undone values.
        let to_value = |hook: usize| self.hooks[hook].good.map(|good| good.value);
        let is_paused = self.judge.deployments[0].is_paused && to_value(id) != to_value(primary);

        lacks_values
            && !is_released
            && !is_paused
            && halt.is_none()
            && config == self.deployments[0].config
            && self.judge.grants[id].config.value != config.value
            && !hook.is_command_pending
            && self.is_undisturbed(id)
    }

    /// Returns whether nothing has recently happened to a hook, its host or its instance.
    fn is_undisturbed(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let host = &self.judge.hosts[hook.host];
        let failed_at = hook
            .instance
            .map_or(0, |instance| self.judge.instances[instance].fault.end);

        self.has_been_reachable(id)
            && self.is_long_ago(failed_at.max(host.dismissed_at))
            && self.cluster.own_records[hook.host].drains.is_empty()
    }

    fn has_been_reachable(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let disconnected_at = self.judge.hosts[hook.host].disconnected_at;

        // Every host boots in the first step.
        (disconnected_at <= STEP || self.is_long_ago(disconnected_at))
            && self.is_long_ago(hook.starts_at)
    }

    fn is_long_ago(&self, time: Millis) -> bool {
        time == 0 || time + RECOVERY_TIME < self.now
    }
}
