//! The ends of a run. Each aims at a coincidence that random commands seldom produce, and begins with a settled site.

use oxetcd_fleet::rollout::Obstacle;

use super::{DB, HOSTS, Millis, SECOND, SERVICES, STEP, WEB, World};
use crate::host::Status;

/// The duration of a fault that outlasts the run.
const LASTING_FAULT: Millis = 1000 * SECOND;

/// A hold with which the turns of all hosts outlast the time limit of a wait for precedence.
const LONG_HOLD: Millis = 12 * SECOND;

/// The time within which a failed change is rolled back.
const ROLLBACK_TIME: Millis = 10 * SECOND;

impl World {
    pub(super) fn run_finale(&mut self) {
        self.settled_at = self.now;

        match self.random.below(10) {
            0 => self.apply_beside_crash_loop(),
            1 => self.apply_during_outage(),
            2 => self.apply_during_hold(),
            3 | 4 => self.undo_during_hold(),
            5 | 6 => self.apply_during_precedence(),
            7 => self.remove_host_during_power_cut(),
            8 => self.undo_automatic_undo(),
            _ => {}
        }
        self.await_jobs();
    }

    /// Applies a bad value while a dependency fails all instances of a service.
    fn apply_during_outage(&mut self) {
        let service = self.random.index(SERVICES.len());
        self.trace(format_args!(
            "** {} is down on all hosts",
            SERVICES[service]
        ));
        for host in &mut self.hosts {
            host.broken_until[service] = self.now + LASTING_FAULT;
        }
        self.advance();

        let mut file = self.store.file();
        file[service].value = self.draw_value(1000);
        self.apply(file, false);
        while !self.jobs.is_empty() {
            self.advance();
            self.check_spread(service, file[service].value);
        }
    }

    /// Applies a good value while one of several instances keeps crashing.
    fn apply_beside_crash_loop(&mut self) {
        let mut file = self.store.file();
        let service = self.random.index(SERVICES.len());
        let host = self.random.index(HOSTS.len());
        if file[service].value_on(host).is_none() || file[service].hosts.count_ones() < 2 {
            return;
        }

        self.trace(format_args!(
            "** {} keeps crashing on h{host}",
            SERVICES[service]
        ));
        self.holds[service] = 2 * SECOND;
        self.hosts[host].crashing = Some(service);
        self.hosts[host].broken_until[service] = self.now + LASTING_FAULT;
        self.advance();

        file[service].value = self.draw_value(0);
        self.apply(file, true);
        self.await_jobs();
        self.check_blame(host, file);
    }

    fn apply_during_hold(&mut self) {
        self.apply_values(&[WEB]);
        if self.await_hold().is_some() {
            self.count("finale: change during a hold");
            self.apply_values(&[DB, WEB]);
        }
    }

    fn undo_during_hold(&mut self) {
        self.spread_site();
        self.apply_values(&[DB, WEB]);
        if self.await_hold().is_some() {
            self.count("finale: undo during a hold");
            self.undo_last_change();
        }
    }

    /// Brings a failed change back to a service behind a balancer, by undoing its undo.
    fn undo_automatic_undo(&mut self) {
        self.has_balancer = true;
        self.spread_site();

        let mut file = self.store.file();
        file[WEB].value = self.draw_value(1000);
        self.apply(file, true);
        self.await_jobs();

        self.undo_last_change();
        self.await_jobs();
        for _ in 0..ROLLBACK_TIME / STEP {
            self.advance();
        }
        self.check_rollbacks();
    }

    /// Makes a host wait long for the order, just when it is waiting for another host to go first.
    fn apply_during_precedence(&mut self) {
        self.spread_site();
        self.holds[DB] = LONG_HOLD;

        for _ in 0..3 {
            self.apply_values(&[WEB]);
            while !self.jobs.is_empty() {
                self.advance();
                if (0..HOSTS.len()).any(|host| self.awaits_precedence(host)) {
                    self.count("finale: change during a wait for precedence");
                    return self.apply_values(&[DB, WEB]);
                }
            }
        }
    }

    fn remove_host_during_power_cut(&mut self) {
        self.apply_values(&[WEB]);
        let Some(host) = self.await_hold() else {
            return;
        };
        self.hosts[host].power_off(self.now + 4 * SECOND);

        let mut file = self.store.file();
        file[WEB].hosts &= !(1 << host);
        self.apply(file, false);
        self.await_jobs();
        while self.hosts[host].is_troubled_since(self.now) {
            self.advance();
        }
        self.apply_good_site();
    }

    /// Gives both services all hosts.
    fn spread_site(&mut self) {
        let mut file = self.store.file();
        for service in &mut file {
            service.hosts = (1 << HOSTS.len()) - 1;
        }
        self.apply(file, false);
        self.await_jobs();
    }

    fn apply_values(&mut self, services: &[usize]) {
        let mut file = self.store.file();
        for &service in services {
            file[service].value = self.draw_value(0);
        }
        self.apply(file, false);
    }

    /// Gives `WEB` a hold, and returns the first host that reaches it.
    fn await_hold(&mut self) -> Option<usize> {
        self.holds[WEB] = 4 * SECOND;

        while !self.jobs.is_empty() {
            self.advance();
            let holder = self.hosts.iter().position(|host| {
                let hook = host.hooks[WEB].as_ref();
                hook.is_some_and(|hook| hook.is_command_pending) && host.is_working(WEB, self.now)
            });
            if holder.is_some() {
                return holder;
            }
        }
        None
    }

    fn awaits_precedence(&self, host: usize) -> bool {
        let hook = self.hosts[host].hooks[WEB].as_ref();
        let status = hook.and_then(|hook| Some(hook.deployer.as_ref()?.status()));
        matches!(status, Some(Status::Waiting(Obstacle::Precedence { .. })))
    }
}
