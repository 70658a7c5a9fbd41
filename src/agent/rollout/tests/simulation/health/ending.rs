//! The end of a run: once the faults have stopped, every good change and every reboot must finish.

use super::checks::{FINISH_LIMIT, Promise, Violation};
use super::cluster::Sender;
use super::config::{Config, Effect, Service, Version};
use super::services::Process;
use super::{NEVER, SECOND, World};
use crate::fleet::rollout::{FleetRequest, Overview, Phase};

impl World {
    pub(super) fn finish(&mut self) -> Result<(), Violation> {
        self.trace(format_args!("** the faults stop"));
        self.repair_faults();
        self.correct_mistakes();
        self.await_completion(None)?;

        let can_spare_host =
            self.hosts.len() > 2 && self.deployments[0].service == Some(Service::Web);
        if can_spare_host && self.random.permille(250) {
            self.change_beside_faulty_host()?;
        }
        Ok(())
    }

    fn repair_faults(&mut self) {
        self.dependency_fails_until = 0;
        self.balancer.broken_until = 0;
        self.cluster.quorum_at = self.cluster.quorum_at.min(self.now);
        for host in &mut self.hosts {
            host.cut_off_until = 0;
            host.off_until = host.off_until.and(Some(0));
        }

        for id in 0..self.instances.len() {
            let instance = &mut self.instances[id];
            instance.broken_until = 0;
            instance.cannot_restart_until = 0;
            if !matches!(instance.process, Process::Running { .. }) {
                self.start_service(id);
            }
        }
    }

    fn correct_mistakes(&mut self) {
        for deployment in 0..self.deployments.len() {
            let Config { value, file } = self.deployments[deployment].config;
            if file.effect != Effect::Good {
                self.edit(deployment, Effect::Good);
            }
            if value.effect == Effect::Good {
                continue;
            }

            if self.random.permille(500) {
                self.write(deployment, Version::default());
            } else {
                self.write_new(deployment, Effect::Good);
            }
        }
    }

    /// Breaks one host for good, and requires a change to reach all others without any command.
    fn change_beside_faulty_host(&mut self) -> Result<(), Violation> {
        self.run_for(self.redundancy_delay())?;
        let host = self.random.index(self.hosts.len());
        let instance = self.hosts[host].instances.start;
        self.trace(format_args!("** h{host} stays faulty"));

        if self.deployments[0].config.value != Version::default()
            && self.judge.remembers_first_values()
            && self.random.permille(500)
        {
            self.count("judged: undo beside a faulty host");
            self.instances[instance].cannot_restart_until = NEVER;
            self.write(0, Version::default());
        } else {
            self.count("judged: change beside a down host");
            if self.random.permille(500) {
                self.power_off(host, NEVER);
            } else {
                self.instances[instance].broken_until = NEVER;
            }
            self.run_for(self.detection_delay(instance) + SECOND)?;
            if !self.is_visibly_down(self.hosts[host].hooks.start) {
                self.power_off(host, NEVER);
            }
            self.write_new(0, Effect::Good);
        }
        self.await_completion(Some(host))
    }

    fn await_completion(&mut self, faulty: Option<usize>) -> Result<(), Violation> {
        let deadline = self.now + FINISH_LIMIT;
        while self.now < deadline {
            self.run_for(4 * SECOND)?;

            let overview = self.read_overview();
            if (0..self.hosts.len())
                .all(|host| faulty == Some(host) || self.is_complete(host, &overview))
            {
                return Ok(());
            }
            if faulty.is_none() {
                self.resume_hosts();
                self.return_missed_role();
                self.resume_good_values(&overview);
            }
            if self.now + FINISH_LIMIT / 2 > deadline {
                self.override_blocked_repair();
            }
        }

        let hosts = self
            .read_overview()
            .rollouts
            .into_iter()
            .flat_map(|rollout| rollout.hosts);
        let status: Vec<_> = hosts
            .map(|host| (host.phase, host.blocker.map(|blocker| blocker.kind)))
            .collect();
        Err(Violation {
            promise: Promise::Finishes,
            detail: format!("the fleet is stuck: {status:?}"),
        })
    }

    fn override_blocked_repair(&mut self) {
        if let Some(hook) = (0..self.hooks.len()).find(|hook| self.may_need_override(*hook)) {
            let hook = &self.hooks[hook];
            let request = FleetRequest::Override {
                host: self.hosts[hook.host].name.clone(),
                group: Some(self.deployments[hook.deployment].group.clone()),
            };
            self.send(request, Sender::Nobody);
        }
    }

    /// Switches the database back to a host that cannot learn of its takeover.
    fn return_missed_role(&mut self) {
        let misses_takeover = |hook: usize| {
            self.may_miss_takeover(hook)
                || self.hooks[hook]
                    .owed
                    .iter()
                    .any(|id| self.has_hidden_successor(*id) && self.instances[*id].is_working)
        };
        let waiting = (0..self.hooks.len())
            .find(|hook| self.hooks[*hook].turn.is_some() && misses_takeover(*hook));
        if let Some(hook) = waiting {
            self.primary = self.hooks[hook]
                .owed
                .iter()
                .copied()
                .find(|id| self.instances[*id].service == Service::Database);
        }
    }

    /// Resumes the rollouts whose good values have failed because of a fault. The checks have judged each such failure.
    fn resume_good_values(&mut self, overview: &Overview) {
        for number in 0..self.deployments.len() {
            let deployment = &self.deployments[number];
            let Some(rollout) = overview
                .rollouts
                .iter()
                .find(|rollout| rollout.group == deployment.group)
            else {
                continue;
            };

            let is_halted = rollout
                .halt
                .as_ref()
                .is_some_and(|halt| halt.state == deployment.config.value.number.to_string());
            let has_faulty_host = rollout
                .hosts
                .iter()
                .filter_map(|host| host.set_aside.as_ref())
                .any(|reason| reason.contains("has run before"));
            if is_halted || has_faulty_host {
                self.resume_rollout(number);
            }
        }
    }

    /// Returns whether a host serves with the wanted files, and `etcdctl rollout status` says so.
    fn is_complete(&self, number: usize, overview: &Overview) -> bool {
        let host = &self.hosts[number];
        let has_wanted_files = self.hooks[host.hooks.clone()].iter().all(|hook| {
            let wanted = self.deployments[hook.deployment].config;
            hook.files == Some(wanted)
                && hook
                    .instance
                    .is_none_or(|id| self.instances[id].config == wanted)
        });

        let passed = overview
            .rollouts
            .iter()
            .filter(|rollout| rollout.halt.is_none())
            .flat_map(|rollout| &rollout.hosts)
            .filter(|listed| {
                listed.name == host.name
                    && listed.phase == Phase::Applied
                    && listed.out.is_none()
                    && listed.service_fault.is_none()
                    && !listed.is_drained
            });
        has_wanted_files
            && passed.count() == host.hooks.len()
            && host.reboot.is_none()
            && self.is_back(number)
    }
}
