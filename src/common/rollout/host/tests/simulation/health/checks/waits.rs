//! The checks of the waits that the cluster reports: none is needless, and none is part of a hidden deadlock.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::rollout::{
    ListedBlocker, Obstacle, OutCause, Overview, Phase, Response, Verdict,
};

use super::super::{Millis, SECOND, World};
use super::Promise;
use crate::host::deployer::TrialKind;
use crate::host::turn::TurnPhase;

/// The time after which a cycle of waits is a deadlock. A health check, a repeated step or a timer of
/// the coordinator would have ended it by then.
const DEADLOCK_TIME: Millis = 120 * SECOND;

impl World {
    /// Fails if hosts keep waiting for each other, and the status names a way out for none of them.
    pub(crate) fn check_cycles(&mut self) {
        let cycle = self.find_cycle().filter(|_| self.has_quorum());
        let Some(cycle) = cycle else {
            self.judge.acyclic_at = self.now;
            return;
        };

        self.count("judged: cycle of waits");
        if self.now >= self.judge.acyclic_at + DEADLOCK_TIME {
            let detail = format!("these hosts wait for each other: {cycle}");
            self.fail(Promise::ReportsDeadlock, detail);
        }
    }

    fn find_cycle(&self) -> Option<String> {
        let overview = self.read_overview();
        let hooks = overview.rollouts.iter().flat_map(|rollout| &rollout.hosts);
        let turns = hooks
            .clone()
            .map(|host| (&host.name, &host.waits_for, &host.blocker));
        let reboots = overview.reboots.iter();
        let reboots = reboots.map(|reboot| (&reboot.host, &reboot.waits_for, &reboot.blocker));

        let mut awaited: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (host, obstacle, blocker) in turns.chain(reboots) {
            if let (Some(obstacle), Some(blocker)) = (obstacle, blocker)
                && !has_way_out(obstacle, blocker)
                && let Some(other) = obstacle.host().filter(|other| other != host)
            {
                awaited.entry(host).or_default().insert(other);
            }
        }

        // A host whose hook is at work, or may begin, can end the waits for it.
        for (id, hook) in self.hooks.iter().enumerate() {
            let name = &self.hosts[hook.host].name;
            if self.is_unblocked(id, &overview) {
                awaited.remove(name.as_str());
            }
        }

        // Remove the hosts that wait for no remaining host. What is left contains a cycle.
        while let Some((&free, _)) = awaited
            .iter()
            .find(|(_, others)| others.iter().all(|other| !awaited.contains_key(other)))
        {
            awaited.remove(free);
        }
        (!awaited.is_empty()).then(|| format!("{awaited:?}"))
    }

    fn is_unblocked(&self, id: usize, overview: &Overview) -> bool {
        let hook = &self.hooks[id];
        let group = &self.deployments[hook.deployment].group;
        let rollouts = overview.rollouts.iter();
        let mut hosts = rollouts
            .filter(|rollout| rollout.group == *group)
            .flat_map(|rollout| &rollout.hosts);
        hosts.any(|host| {
            host.name == self.hosts[hook.host].name
                && host.waits_for.is_none()
                && host.phase != Phase::Applied
        })
    }

    /// Fails if a host with a pace must wait because a host that was down has a turn.
    pub(super) fn check_wait(&mut self, id: usize, response: &Response) {
        let deployment = &self.deployments[self.hooks[id].deployment];
        let holder = match (&response.verdict, &response.blocker) {
            (Verdict::Wait(Obstacle::Busy { host, .. }), Some(blocker))
                if blocker.kind == "busy" && !blocker.is_stuck =>
            {
                host
            }
            (
                Verdict::Wait(Obstacle::Out {
                    host,
                    cause: OutCause::Turn { hook },
                }),
                _,
            ) if *hook == deployment.group.hook => host,
            _ => return,
        };

        let other = self.hosts[self.find_host(holder)].hooks.start + self.hooks[id].deployment;
        if self.is_in_repair(other) {
            let detail = format!("hook {id} waits for the turn of {holder}, which was down");
            self.fail(Promise::WaitsForNoRepair, detail);
        }
    }

    /// Returns whether a hook has a pace, and is trying a change on a host that was down beside a healthy one.
    pub(super) fn is_in_repair(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let grant = &self.judge.grants[id];
        self.deployments[hook.deployment].pace.is_some()
            && hook.turn.is_some()
            && grant.was_down
            && grant.had_healthy_peer
            && grant.first_time == grant.time
            && !self.is_void(hook.host, grant)
    }

    /// Judges the moment at which a hook begins its command, which includes `before-start`.
    pub(crate) fn check_before_start(&mut self, id: usize) {
        let pace = self.deployments[self.hooks[id].deployment].pace;
        let migrates = |id: usize| {
            let hook = &self.hooks[id];
            let trial = hook.trial.as_ref();
            trial.is_some_and(|trial| trial.kind == TrialKind::Change)
                && !self.is_void(hook.host, &self.judge.grants[id])
        };
        if !pace.is_some_and(|pace| pace.has_before_start) || !migrates(id) {
            return;
        }

        let phases = Vec::from_iter(
            self.list_other_hooks(id)
                .filter(|other| migrates(*other))
                .filter_map(|other| Some(self.hooks[other].turn.as_ref()?.turn.phase())),
        );
        if !phases.is_empty() {
            self.count("judged: before-start beside other turns");
        }
        if phases.contains(&TurnPhase::Command) {
            let detail = format!("hook {id} runs before-start beside another host");
            self.fail(Promise::RunsOneBeforeStart, detail);
        }
    }
}

fn has_way_out(obstacle: &Obstacle, blocker: &ListedBlocker) -> bool {
    matches!(obstacle, Obstacle::Halted { .. }) || blocker.command.is_some()
}
