//! The random events of a run: changes, faults, and the commands of an operator.

use oxetcd_fleet::rollout::{Cause, Change, FleetRequest};

use super::super::replica::Replica;
use super::super::seeds::skip_draws;
use super::announcers::Stop;
use super::checks::{ChangeHistories, Violation};
use super::cluster::Sender;
use super::config::{Effect, Version};
use super::hosts::Reboot;
use super::keys::{Command, DEFINITION_KEY, Keys, Quality};
use super::services::Process;
use super::{Defect, Millis, SECOND, World};

/// The number of events in a run.
const EVENTS_PER_RUN: usize = 9;

/// A kind of event, with its name.
type Event = (&'static str, fn(&mut World, &Victim));

pub(super) const CHANGES: [Event; 4] = [
    ("consecutive jobs", World::start_pipeline),
    ("good value", |world, victim| {
        world.write_new(victim.deployment, Quality::default())
    }),
    ("bad value", World::write_mistake),
    ("reboot", |world, victim| {
        world.hosts[victim.host]
            .reboot
            .get_or_insert(Reboot::Queued {
                preceded_since: None,
            });
    }),
];

pub(super) const DISTURBANCES: [Event; 33] = [
    ("undo", |world, _| world.undo_recent_change()),
    ("rerun of a killed job", |world, _| world.rerun_killed_job()),
    ("overlapping changes", |world, victim| {
        world.write_mistake(victim);
        world.write_new(victim.deployment, Quality::default());
    }),
    ("value that breaks plain hooks", |world, _| {
        world.write_new(0, Quality::BREAKS_PLAIN_HOOKS)
    }),
    ("broken plain hook", |world, victim| {
        if let Some(hook) = &mut world.hosts[victim.host].plain_hook {
            hook.broken_until = victim.until;
        }
    }),
    ("rollout pause", |world, victim| {
        let is_paused = world.random.permille(800);
        world.set_pause(victim.deployment, is_paused);
        if world.random.permille(400) {
            world.undo_recent_change();
        }
    }),
    ("edited hook", World::edit_randomly),
    ("edited command", World::edit_command),
    ("lost files", World::remove_files),
    ("dead host", |world, victim| {
        world.power_off(victim.host, victim.until)
    }),
    ("partition", |world, victim| {
        world.hosts[victim.host].cut_off_until = victim.until
    }),
    ("killed hook", |world, victim| {
        world.kill_hook(victim.hook, (victim.until - world.now) / 4)
    }),
    ("crashed service", |world, victim| {
        world.crash_service(victim.instance)
    }),
    ("crash during a commit", |world, _| {
        world.cluster.loses_substitute = true
    }),
    ("broken service", |world, victim| {
        world.instances[victim.instance].broken_until = victim.until
    }),
    ("service that cannot restart", |world, victim| {
        world.instances[victim.instance].cannot_restart_until = victim.until
    }),
    ("failing dependency", |world, victim| {
        world.dependency_fails_until = victim.until
    }),
    ("outage during a change", |world, victim| {
        world.write_new(0, Quality::default());
        world.dependency_fails_until = victim.until;
    }),
    ("failing balancer", |world, victim| {
        world.balancer.broken_until = victim.until
    }),
    ("switchover", |world, _| world.move_primary()),
    ("leader change", |world, _| {
        world.interrupt_cluster(world.now + SECOND)
    }),
    ("quorum loss", |world, victim| {
        world.interrupt_cluster(victim.until)
    }),
    ("restart of all members", |world, _| world.restart_members()),
    ("restore", |world, _| world.restore()),
    ("systemctl stop", World::stop_service),
    ("host drain", |world, victim| {
        world.command(world.to_drain(victim.host, Cause::Operator, Some("repair")))
    }),
    ("host drain --force", World::force_drain),
    ("host resume", |world, _| world.resume_hosts()),
    ("host forget", World::forget),
    ("rollout resume", |world, victim| {
        world.resume_rollout(victim.deployment)
    }),
    ("rollout release", World::release),
    ("rollout override", World::override_wait),
    ("rollout wait", |world, victim| {
        world.command(Change::Probe(
            world.deployments[victim.deployment].group.clone(),
        ))
    }),
];

/// The things that an event may act on.
pub(super) struct Victim {
    deployment: usize,
    host: usize,
    hook: usize,
    instance: usize,
    /// The end of the fault.
    until: Millis,
}

#[derive(Clone)]
pub(super) struct Backup {
    time: Millis,
    replica: Replica,
    values: Vec<Version>,
    keys: Keys,
    changes: ChangeHistories,
    deadlines: Vec<Option<Millis>>,
}

impl World {
    pub(super) fn inject_events(&mut self) -> Result<(), Violation> {
        // Use few kinds of disturbances in each run, so that they repeat and combine instead of stopping everything.
        let kinds: Vec<Event> = (0..1 + self.random.below(6))
            .map(|_| *self.random.pick(&DISTURBANCES))
            .collect();
        skip_draws(&mut self.random, 1);
        self.has_faults = true;

        for number in 0..EVENTS_PER_RUN {
            if number == 0 || self.random.permille(200) {
                self.back_up();
            }

            let is_change = self.random.permille(if number < 2 { 650 } else { 300 });
            let (name, inject) = *self
                .random
                .pick(if is_change { &CHANGES } else { &kinds[..] });
            let victim = self.draw_victim();
            self.trace(format_args!(
                "** {name}: h{}, hook {}, until {}",
                victim.host,
                victim.deployment,
                victim.until / SECOND
            ));
            self.count(name);
            inject(self, &victim);

            let longest_pause = *self.random.pick(&[3, 10, 16, 40]) * SECOND;
            let pause = 1 + self.random.below(longest_pause);
            self.run_for(pause)?;
        }

        self.has_faults = false;
        self.pipeline.clear();
        Ok(())
    }

    pub(super) fn set_pause(&mut self, deployment: usize, is_paused: bool) {
        let group = self.deployments[deployment].group.clone();
        self.send(
            FleetRequest::Pause {
                group,
                is_paused,
                is_root: true,
            },
            Sender::Nobody,
        );
    }

    /// Shows a new version of the keys to the hooks.
    pub(super) fn publish(&mut self, deployment: usize, value: Version) {
        let index = self.last_index() + 1;
        let written = &mut self.deployments[deployment];
        written.history.push(written.config.value);
        written.config.value = value;
        written.index = index;
        self.cluster.note_key_change();
        self.notify_hooks(deployment, SECOND);
    }

    /// Changes a hook file on all hosts, one after the other.
    pub(super) fn edit(&mut self, deployment: usize, effect: Effect) {
        let file = &mut self.deployments[deployment].config.file;
        *file = Version {
            number: file.number + 1,
            effect,
            ..Version::default()
        };
        self.notify_hooks(deployment, 5 * SECOND);
    }

    pub(super) fn resume_hosts(&mut self) {
        if let Some(host) =
            (0..self.hosts.len()).find(|host| self.has_drain(*host, Cause::Operator))
        {
            self.command(self.to_drain(host, Cause::Operator, None));
        }
    }

    pub(super) fn resume_rollout(&mut self, deployment: usize) {
        self.command(Change::Resume {
            group: self.deployments[deployment].group.clone(),
            seen: self.cluster.replica.revision(),
        });
    }

    fn draw_victim(&mut self) -> Victim {
        let host = self.random.index(self.hosts.len());
        let deployment = self.random.index(self.deployments.len());
        let hook = self.hosts[host].hooks.start + deployment;
        Victim {
            deployment,
            host,
            hook,
            instance: self.hooks[hook]
                .instance
                .unwrap_or(self.hosts[host].instances.start),
            until: self.now + *self.random.pick(&[3, 12, 45, 45, 120]) * SECOND,
        }
    }

    fn notify_hooks(&mut self, deployment: usize, longest_lag: Millis) {
        self.trace(format_args!(
            "hook {deployment} wants {:?}",
            self.deployments[deployment].config
        ));
        self.judge.lift_halt(deployment);

        for hook in self
            .hooks
            .iter_mut()
            .filter(|hook| hook.deployment == deployment)
        {
            hook.reads_at
                .get_or_insert(self.now + self.random.below(longest_lag));
        }
    }

    fn write_mistake(&mut self, victim: &Victim) {
        let effect = self.deployments[victim.deployment].draw_mistake(&mut self.random);
        self.write_new(victim.deployment, effect.into());
    }

    fn start_pipeline(&mut self, victim: &Victim) {
        self.pipeline.clear();
        for _ in 0..3 {
            let mistake = self.deployments[victim.deployment].draw_mistake(&mut self.random);
            let quality = match self.random.below(6) {
                0 => Quality::default(),
                1 if victim.deployment == 0 => Quality::BREAKS_PLAIN_HOOKS,
                _ => mistake.into(),
            };
            self.pipeline.push((victim.deployment, quality));
        }
    }

    fn edit_randomly(&mut self, victim: &Victim) {
        let mistake = self.deployments[victim.deployment].draw_mistake(&mut self.random);
        let effect = *self.random.pick(&[Effect::Good, mistake]);
        if self.deployments[victim.deployment].is_from_key {
            let value = self.create_value(effect.into());
            self.write_key(
                victim.deployment,
                DEFINITION_KEY,
                value,
                Command::ApplyWithUndo,
            );
        } else {
            self.edit(victim.deployment, effect);
        }
    }

    /// Edits the command of a local hook on all hosts. No file changes, so no host runs it yet.
    fn edit_command(&mut self, victim: &Victim) {
        if !self.deployments[victim.deployment].is_from_key {
            self.deployments[victim.deployment].command += 1;
            self.note_edited_command(victim.deployment);
            self.notify_hooks(victim.deployment, 5 * SECOND);
        }
    }

    /// Removes the files of an idle hook. Its service has read them, and keeps running.
    fn remove_files(&mut self, victim: &Victim) {
        let hook = &mut self.hooks[victim.hook];
        if hook.good.is_some() && hook.trial.is_none() && !hook.is_command_pending {
            hook.has_lost_files = true;
            hook.reads_at.get_or_insert(self.now);
        }
    }

    /// Leaves the cluster without a leader. Afterwards, the hosts do not all reconnect at once.
    pub(super) fn interrupt_cluster(&mut self, until: Millis) {
        if self.defect == Some(Defect::ForgetsOutcomes)
            && let Replica::Decoded(state) = &mut self.cluster.replica
        {
            state.changes.clear();
            state.last_change = 0;
        }

        self.cluster.elect_leader();
        self.cluster.quorum_at = until;
        for host in &mut self.hosts {
            host.cut_off_until = host
                .cut_off_until
                .max(until + self.random.below(2 * SECOND));
        }
    }

    pub(super) fn restart_members(&mut self) {
        self.interrupt_cluster(self.now + 4 * SECOND);
        self.cluster.reports.clear();
        self.cluster.hook_reports.hosts.clear();
    }

    fn back_up(&mut self) {
        self.backup = Some(Backup {
            time: self.now,
            keys: self.keys.clone(),
            changes: self.judge.changes.clone(),
            replica: self.cluster.replica.clone(),
            values: self
                .deployments
                .iter()
                .map(|deployment| deployment.config.value)
                .collect(),
            deadlines: self
                .instances
                .iter()
                .map(|instance| instance.deadline)
                .collect(),
        });
    }

    fn restore(&mut self) {
        let Some(mut backup) = self.backup.clone() else {
            return;
        };
        self.restart_members();

        let index = self
            .deployments
            .iter()
            .map(|deployment| deployment.index)
            .sum::<u64>()
            + 10;
        for (deployment, value) in backup.values.into_iter().enumerate() {
            self.publish(deployment, value);
            self.deployments[deployment].index = index;
        }
        for (instance, deadline) in self.instances.iter_mut().zip(backup.deadlines) {
            instance.deadline = deadline;
        }
        for hook in &mut self.hooks {
            hook.reads_at = Some(self.now);
        }

        self.keys = backup.keys;
        self.judge.changes = backup.changes;
        backup.replica.recover(index);
        self.store(backup.replica);
        self.note_lost_records(backup.time);
    }

    fn stop_service(&mut self, victim: &Victim) {
        let instance = &mut self.instances[victim.instance];
        instance.announcer.stop(Stop::Deliberate, self.now);
        instance.process = Process::Stopped;
        self.note_deliberate_stop(victim.instance);
    }

    fn force_drain(&mut self, victim: &Victim) {
        let request = FleetRequest::ForcedDrain {
            host: self.hosts[victim.host].name.clone(),
            reason: "repair".to_owned(),
            seen: self.cluster.replica.revision(),
        };
        self.send(request, Sender::Nobody);
    }

    fn override_wait(&mut self, victim: &Victim) {
        let group = &self.deployments[victim.deployment].group;
        let request = FleetRequest::Override {
            host: self.hosts[victim.host].name.clone(),
            group: self.random.permille(500).then(|| group.clone()),
        };
        self.send(request, Sender::Nobody);
    }

    fn forget(&mut self, victim: &Victim) {
        self.command(Change::Forget(self.name_silent_host(victim)));
    }

    fn release(&mut self, victim: &Victim) {
        let host = self.name_silent_host(victim);
        let seen = self.cluster.replica.revision();

        if self.random.permille(500) {
            self.command(Change::ReleaseHost { host, seen });
        } else {
            let group = self.deployments[victim.deployment].group.clone();
            self.command(Change::Release { group, host, seen });
        }
    }

    /// Returns the name of a silent host or, against the manual's advice, of the victim.
    fn name_silent_host(&self, victim: &Victim) -> String {
        let silent = (0..self.hosts.len()).find(|host| !self.is_connected(*host));
        self.hosts[silent.unwrap_or(victim.host)].name.clone()
    }

    fn command(&mut self, change: Change) {
        self.send_change(change, Sender::Nobody);
    }
}
