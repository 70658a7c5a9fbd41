//! A model of `etcdctl announce`: periodic checks, a key with a TTL, the stop delay, and the wait for followers.

use std::time::Duration;

use oxetcd_fleet::rollout::presence::AnnouncerState;
use oxetcd_testing::random::Random;

use super::config::Service;
use super::{Millis, SECOND, World};
use crate::coordinator::ObservedService;
use crate::coordinator::rules::Rule;

pub(super) const STOP_DELAY: Millis = SECOND;

/// The longest time for which an announcer delays the stop of its unit.
pub(super) const STOP_LIMIT: Millis = 20 * SECOND;

#[derive(Clone, Debug)]
pub(super) struct Announcer {
    /// Whether systemd stops it before its service, as it does with `etcd-announce@`.
    pub(super) is_bound: bool,
    /// Whether it has `--redundant`, which is false for the database.
    pub(super) declares_redundancy: bool,
    pub(super) ttl: Millis,
    pub(super) check_interval: Millis,
    pub(super) check_failures: u64,
    pub(super) life: Life,
    /// The number of its starts.
    pub(super) run: u64,
    next_check: Millis,
    /// The number of consecutive failed checks.
    pub(super) failures: u64,
    pub(super) is_healthy: bool,
    /// Whether its last request has written the key.
    pub(super) has_written: bool,
    /// The time of its last write or removal, until the stop delay has passed and the followers have confirmed.
    pub(super) settling_since: Option<Millis>,
    pub(super) withholding: Option<Withholding>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Life {
    Running,
    Stopping { cause: Stop, since: Millis },
    Ended(Stop),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Deliberate,
    Restart,
    Shutdown,
    Crash,
}

/// A hook's lease that keeps an announcer from writing its key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Withholding {
    /// Whether the announcer also removes a key that it has.
    pub(super) withdraws: bool,
    pub(super) until: Millis,
}

impl Announcer {
    pub(super) fn draw(random: &mut Random) -> Self {
        Self {
            is_bound: random.permille(700),
            declares_redundancy: random.permille(400),
            ttl: *random.pick(&[9, 30]) * SECOND,
            check_interval: (1 + random.below(3)) * SECOND,
            check_failures: *random.pick(&[1, 1, 2]),
            life: Life::Ended(Stop::Crash),
            run: 0,
            next_check: 0,
            failures: 0,
            is_healthy: false,
            has_written: false,
            settling_since: None,
            withholding: None,
        }
    }

    pub(super) fn start(&mut self) {
        if self.life != Life::Running {
            // systemd completes a stop first, including its wait for the followers.
            if matches!(self.life, Life::Ended(_)) || self.has_written {
                self.settling_since = None;
            }

            self.life = Life::Running;
            self.run += 1;
            self.next_check = 0;
            self.is_healthy = false;
            self.has_written = false;
        }
    }

    pub(super) fn stop(&mut self, cause: Stop, now: Millis) {
        if self.life == Life::Running {
            self.life = Life::Stopping { cause, since: now };
        }
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        matches!(self.life, Life::Ended(_)) || !self.has_written && self.settling_since.is_none()
    }

    fn record_check(&mut self, has_passed: bool, now: Millis) {
        self.failures = if has_passed { 0 } else { self.failures + 1 };
        self.is_healthy = has_passed || self.is_healthy && self.failures < self.check_failures;
        self.next_check = now
            + if self.has_written {
                self.check_interval
            } else {
                SECOND
            };
    }
}

impl World {
    pub(super) fn advance_announcer(&mut self, id: usize) {
        let now = self.now;
        let passes_check = self.passes_check(id);
        let announcer = &mut self.instances[id].announcer;
        if matches!(announcer.life, Life::Ended(_)) {
            return;
        }

        if announcer.next_check <= now {
            announcer.record_check(passes_check, now);
        }
        if announcer
            .withholding
            .is_some_and(|lease| lease.until <= now)
        {
            announcer.withholding = None;
        }

        if self.is_connected(self.instances[id].host) {
            self.update_key(id);
        }
        if self.has_settled(id) {
            self.instances[id].announcer.settling_since = None;
        }

        let announcer = &mut self.instances[id].announcer;
        if let Life::Stopping { cause, since } = announcer.life
            && (announcer.is_withdrawn() || now >= since + STOP_LIMIT)
        {
            announcer.life = Life::Ended(cause);
            announcer.settling_since = None;
        }
    }

    /// Returns whether a drain or a turn keeps an instance from being announced.
    pub(super) fn is_kept_out(&self, id: usize) -> bool {
        let instance = &self.instances[id];
        let announcer = &instance.announcer;
        let is_withheld = announcer
            .withholding
            .is_some_and(|lease| lease.withdraws || !announcer.has_written);
        is_withheld || self.hosts[instance.host].knows_drain
    }

    /// Returns the state that the announcer has in its host's report.
    pub(super) fn announcer_state(&self, id: usize) -> AnnouncerState {
        let announcer = &self.instances[id].announcer;
        let host = self.instances[id].host;

        if let Life::Stopping { cause, .. } | Life::Ended(cause) = announcer.life {
            return match cause {
                Stop::Deliberate => AnnouncerState::Stopped,
                Stop::Shutdown => AnnouncerState::ShutDown,
                Stop::Restart | Stop::Crash => AnnouncerState::Down,
            };
        }

        if !announcer.is_healthy {
            AnnouncerState::Down
        } else if self.is_kept_out(id) && !announcer.has_written {
            AnnouncerState::Withdrawn
        } else if !self.is_connected(host) || !announcer.has_written {
            AnnouncerState::Disconnected
        } else if announcer.failures > 0 {
            AnnouncerState::Suspect
        } else if announcer.settling_since.is_some() {
            AnnouncerState::Settling
        } else {
            AnnouncerState::Announced
        }
    }

    pub(super) fn describe_announcer(&self, id: usize, state: AnnouncerState) -> ObservedService {
        let instance = &self.instances[id];
        ObservedService {
            key: instance.key.clone(),
            state,
            check_period: Some(Duration::from_millis(2 * instance.announcer.check_interval)),
            declared_redundant: instance
                .announcer
                .declares_redundancy
                .then_some(instance.service != Service::Database),
            ..ObservedService::default()
        }
    }

    /// Writes, renews or removes the key.
    fn update_key(&mut self, id: usize) {
        let is_kept_out = self.is_kept_out(id);
        let instance = &mut self.instances[id];
        let announcer = &mut instance.announcer;
        let wants_key = announcer.life == Life::Running && announcer.is_healthy && !is_kept_out;

        let is_changed =
            wants_key != announcer.has_written || wants_key && instance.deadline.is_none();
        let is_renewal_due = instance
            .deadline
            .is_some_and(|deadline| deadline <= self.now + announcer.ttl * 2 / 3);
        if is_changed || wants_key && is_renewal_due {
            instance.deadline = wants_key.then_some(self.now + announcer.ttl);
        }

        if is_changed {
            announcer.has_written = wants_key;
            announcer.settling_since = Some(self.now);
            self.cluster.note_key_change();
            self.trace(format_args!(
                "{} is announced: {wants_key}",
                self.instances[id].key
            ));
        }
    }

    fn has_settled(&self, id: usize) -> bool {
        let instance = &self.instances[id];
        if instance
            .announcer
            .settling_since
            .is_none_or(|since| self.now < since + STOP_DELAY)
        {
            return false;
        }
        if !Rule::FollowersConfirm.applies() {
            return true;
        }

        let ignores_failure = instance.announcer.has_written
            || self
                .peers(id)
                .all(|peer| self.instances[peer].deadline.is_none());
        self.is_connected(instance.host)
            && (self.has_balancer_applied(id) || self.balancer.is_failing && ignores_failure)
    }
}
