//! The true state of each service, which the rollout code sees only through announcers and `verify`.

use super::announcers::{Announcer, Stop};
use super::config::{Config, Effect, Service};
use super::{Millis, SECOND, World};

/// One host's process of a service, with its announcer and its key.
#[derive(Debug)]
pub(super) struct Instance {
    pub(super) host: usize,
    pub(super) service: Service,
    pub(super) key: String,
    /// The files that the process read at its start.
    pub(super) config: Config,
    pub(super) process: Process,
    /// The end of a fault of its host that no restart cures.
    pub(super) broken_until: Millis,
    /// The end of a fault of its host that shows only when the service starts.
    pub(super) cannot_restart_until: Millis,
    pub(super) is_working: bool,
    /// The number of starts of its process.
    pub(super) starts: u32,
    pub(super) announcer: Announcer,
    /// The deadline of its key, while the cluster has that key.
    pub(super) deadline: Option<Millis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Process {
    Stopped,
    Running { ready_at: Millis },
    Crashed,
}

impl World {
    /// Computes which instances work now, and lets the database elect a new primary.
    pub(super) fn advance_services(&mut self) {
        for id in 0..self.instances.len() {
            if self.instances[id].announcer.is_bound && self.has_exited(id) {
                self.instances[id].announcer.stop(Stop::Crash, self.now);
            }

            let instance = &self.instances[id];
            let is_ready =
                matches!(instance.process, Process::Running { ready_at } if ready_at <= self.now);
            let is_working = is_ready && !self.has_own_fault(id) && !self.lacks_dependency(id);

            if is_working != instance.is_working {
                self.trace(format_args!("{} works: {is_working}", instance.key));
                self.instances[id].is_working = is_working;
            }
        }

        let has_lost_primary = self
            .primary
            .is_some_and(|id| !self.instances[id].is_working);
        if has_lost_primary && self.random.permille(300) {
            self.move_primary();
        }
    }

    pub(super) fn move_primary(&mut self) {
        let candidates: Vec<usize> = self
            .instances_of_service(Service::Database)
            .filter(|id| self.instances[*id].is_working && self.primary != Some(*id))
            .collect();

        if !candidates.is_empty() {
            self.primary = Some(*self.random.pick(&candidates));
            self.count("primary moves");
        }
    }

    /// Returns whether an instance fails because of its host or its files.
    pub(super) fn has_own_fault(&self, id: usize) -> bool {
        let instance = &self.instances[id];
        instance.process == Process::Crashed
            || instance.broken_until > self.now
            || self.is_killed_by_config(id)
    }

    pub(super) fn is_killed_by_config(&self, id: usize) -> bool {
        let instance = &self.instances[id];
        let Process::Running { ready_at } = instance.process else {
            return false;
        };
        !instance
            .config
            .effect()
            .is_alive_after(self.now.saturating_sub(ready_at))
    }

    /// Returns whether a late failure has ended the process. Half of those failures leave it hanging instead.
    pub(super) fn has_exited(&self, id: usize) -> bool {
        let exits = matches!(self.instances[id].config.effect(), Effect::DiesAfter(lifetime) if lifetime.is_multiple_of(2 * SECOND));
        exits && self.is_killed_by_config(id)
    }

    pub(super) fn lacks_dependency(&self, id: usize) -> bool {
        self.instances[id].service == Service::Web && self.dependency_fails_until > self.now
    }

    pub(super) fn passes_check(&self, id: usize) -> bool {
        let instance = &self.instances[id];
        instance.is_working && (instance.service != Service::Database || self.primary == Some(id))
    }

    /// Starts a service with the files on its host's disk, and its announcer with it.
    pub(super) fn start_service(&mut self, id: usize) {
        let hook = self.hooks.iter().find(|hook| hook.instance == Some(id));
        let Some(config) = hook.and_then(|hook| hook.files) else {
            return;
        };

        let instance = &mut self.instances[id];
        instance.config = config;
        instance.starts += 1;
        instance.is_working = false;
        instance.process = Process::Running {
            ready_at: self.now + SECOND + self.random.below(SECOND),
        };
        instance.announcer.start();

        if instance.cannot_restart_until > self.now {
            self.crash_service(id);
        }
    }

    /// Ends a process without warning. systemd then stops an announcer that is bound to it.
    pub(super) fn crash_service(&mut self, id: usize) {
        let instance = &mut self.instances[id];
        if instance.process == Process::Stopped {
            return;
        }

        instance.process = Process::Crashed;
        if instance.announcer.is_bound {
            instance.announcer.stop(Stop::Crash, self.now);
        }
    }

    pub(super) fn instances_of_service(
        &self,
        service: Service,
    ) -> impl Iterator<Item = usize> + Clone {
        (0..self.instances.len()).filter(move |id| self.instances[*id].service == service)
    }

    /// Lists the other instances of the same service.
    pub(super) fn peers(&self, id: usize) -> impl Iterator<Item = usize> + Clone {
        self.instances_of_service(self.instances[id].service)
            .filter(move |peer| *peer != id)
    }
}
