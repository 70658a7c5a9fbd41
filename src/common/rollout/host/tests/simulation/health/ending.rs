//! The end of a run: once the faults have stopped, every good change and every reboot must finish.

use oxetcd_fleet::rollout::{ChangeOutcome, FleetRequest, Overview, Phase};

use super::checks::{FINISH_LIMIT, Promise, Violation};
use super::cluster::Sender;
use super::config::{Config, Effect, Service, Version};
use super::keys::{Command, KEYS_PER_HOOK, Quality};
use super::services::Process;
use super::{NEVER, SECOND, World};

impl World {
    pub(super) fn finish(&mut self) -> Result<(), Violation> {
        self.trace(format_args!("** the faults stop"));
        self.repair_faults();
        if self.random.permille(200) {
            self.await_outcomes()?;
        }
        self.correct_mistakes();
        self.await_completion(None)?;
        self.await_outcomes()?;

        if self.random.permille(300) {
            return self.apply_lone_change();
        }

        let can_spare_host = self.hosts.len() > self.count_required(0) + 1
            && self.deployments[0].service == Some(Service::Web);
        if can_spare_host && self.random.permille(250) {
            self.change_beside_faulty_host()?;
            self.await_outcomes()?;
        }
        Ok(())
    }

    pub(super) fn repair_faults(&mut self) {
        self.dependency_fails_until = 0;
        self.balancer.broken_until = 0;
        self.cluster.loses_substitute = false;
        self.cluster.quorum_at = self.cluster.quorum_at.min(self.now);
        for host in &mut self.hosts {
            if let Some(hook) = &mut host.plain_hook {
                hook.broken_until = 0;
            }
            host.cut_off_until = 0;
            host.off_until = host.off_until.and(Some(0));
        }

        for deployment in 0..self.deployments.len() {
            self.set_pause(deployment, false);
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

            for key in 0..KEYS_PER_HOOK {
                if self.qualities[value.keys[key]] == Quality::default() {
                    continue;
                }
                let good = if self.random.permille(500) {
                    0
                } else {
                    self.create_value(Quality::default())
                };
                self.write_key(deployment, key, good, Command::Apply);
            }
        }
    }

    /// Requires an outcome for every change, unless the status says that a host waits for an operator.
    fn await_outcomes(&mut self) -> Result<(), Violation> {
        let deadline = self.now + FINISH_LIMIT;
        while let Some(id) = self.find_open_change() {
            if self.now >= deadline {
                return Err(Violation {
                    promise: Promise::DecidesOutcome,
                    detail: format!("change {id} has no outcome"),
                });
            }
            self.run_for(4 * SECOND)?;

            let mut hosts = self
                .read_overview()
                .rollouts
                .into_iter()
                .flat_map(|rollout| rollout.hosts);
            if self.now + FINISH_LIMIT / 2 > deadline
                && hosts.any(|host| host.blocker.is_some_and(|blocker| blocker.is_stuck))
            {
                break;
            }
        }
        Ok(())
    }

    /// Applies one change to the healthy fleet while leaders come and go. A good one must succeed, and a bad one must be undone.
    fn apply_lone_change(&mut self) -> Result<(), Violation> {
        // An edited command first runs with the next value, so that value would not be alone.
        if self.deployments[0].command > 0 {
            let value = self.create_value(Quality::default());
            self.write_key(0, 0, value, Command::Apply);
            self.await_completion(None)?;
            self.await_outcomes()?;
        }

        self.run_for(self.redundancy_delay() + 10 * SECOND)?;
        let has_plain_hook = self.hosts.iter().any(|host| host.plain_hook.is_some());
        let quality = match self.random.below(5) {
            0 => Quality::default(),
            1 if has_plain_hook => Quality::BREAKS_PLAIN_HOOKS,
            _ => self.deployments[0].draw_mistake(&mut self.random).into(),
        };
        let value = self.create_value(quality);
        let key = self.draw_job_key(0);
        self.write_key(0, key, value, Command::ApplyWithUndo);
        let id = self.keys.writes.len() as u64;

        self.has_faults = true;
        for _ in 0..self.random.below(3) {
            let pause = self.random.below(12 * SECOND);
            self.run_for(pause)?;
            if self.find_open_change() == Some(id) {
                self.count("judged: lone change across leaders");
            }
            if self.random.permille(300) {
                self.restart_members();
            } else {
                self.interrupt_cluster(self.now + SECOND);
            }
        }
        self.run_for(6 * SECOND)?;
        self.await_outcomes()?;

        // A service may die only after the last host has passed. The check of each success covers that.
        let outcome = self.cluster.replica.find_outcome(id);
        let may_succeed = quality == Quality::default() || self.may_fail_late(quality.effect);
        if may_succeed && outcome == Some(&ChangeOutcome::Succeeded) {
            return Ok(());
        }

        // If it dies after the rollout has ended, while a plain hook is pending, the change fails without a suspect.
        let has_no_suspect =
            matches!(outcome, Some(ChangeOutcome::Failed { suspects, .. }) if suspects.is_empty());
        if has_no_suspect && has_plain_hook && self.may_fail_late(quality.effect) {
            return Ok(());
        }

        let later = Vec::from_iter(
            self.keys
                .writes
                .iter()
                .filter(|write| write.id > id)
                .map(|write| write.command),
        );
        if quality == Quality::default() || later != [Command::Undo(id)] {
            return Err(Violation {
                promise: Promise::UndoesLoneBadChange,
                detail: format!("a lone change is {outcome:?}, and is followed by {later:?}"),
            });
        }
        self.count(if quality.breaks_plain_hooks {
            "judged: lone change that breaks a plain hook"
        } else {
            "judged: lone bad change"
        });
        self.await_completion(None)
    }

    /// Breaks one host for good, and requires a change to reach all others without any command.
    fn change_beside_faulty_host(&mut self) -> Result<(), Violation> {
        self.run_for(self.redundancy_delay())?;
        let host = self.random.index(self.hosts.len());
        let instance = self.hosts[host].instances.start;
        self.trace(format_args!("** h{host} stays faulty"));

        if self.deployments[0].config.value != Version::default() && self.random.permille(500) {
            self.count("judged: undo beside a faulty host");
            self.instances[instance].cannot_restart_until = NEVER;
            self.write_first_values(0);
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
            self.write_new(0, Quality::default());
            if self.deployments[0].pace.is_some() && self.hosts[host].is_on() {
                self.await_single_try(instance)?;
            }
        }
        self.await_completion(Some(host))
    }

    /// Requires the outcome of the open change after at most one start of an instance that stays down.
    fn await_single_try(&mut self, instance: usize) -> Result<(), Violation> {
        let before = self.instances[instance].starts;
        self.await_outcomes()?;

        self.count("judged: single try of a down host");
        let starts = self.instances[instance].starts - before;
        if starts > 1 {
            return Err(Violation {
                promise: Promise::TriesOnce,
                detail: format!(
                    "{} has started {starts} times",
                    self.instances[instance].key
                ),
            });
        }
        Ok(())
    }

    pub(super) fn await_completion(&mut self, faulty: Option<usize>) -> Result<(), Violation> {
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
                // An automatic undo may have restored an earlier mistake.
                self.correct_mistakes();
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
            wanted.is_good()
                && hook.files == Some(wanted)
                && !hook.has_lost_files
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
        let is_plain_hook_current = host
            .plain_hook
            .as_ref()
            .is_none_or(|hook| hook.files == self.deployments[0].config.value);
        has_wanted_files
            && is_plain_hook_current
            && passed.count() == host.hooks.len()
            && host.reboot.is_none()
            && self.is_back(number)
    }
}
