//! The hosts: their power, their connection to the cluster, their reports and their reboots.

use std::ops::Range;

use oxetcd_fleet::rollout::presence::AnnouncerState;
use oxetcd_fleet::rollout::{
    Cause, Change, HookProgress, Obstacle, RebootRequest, StepOrigin, StepTrust, Verdict,
};

use super::announcers::{Life, Stop};
use super::cluster::Sender;
use super::plain_hooks::PlainHook;
use super::reports::Reporter;
use super::services::Process;
use super::{Millis, SECOND, World};

/// The time for which a reboot waits for a host that goes first, and afterwards for its own services.
const REBOOT_PATIENCE: Millis = 30 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) instances: Range<usize>,
    pub(super) hooks: Range<usize>,
    pub(super) plain_hook: Option<PlainHook>,
    /// The time of its next boot, while it is off.
    pub(super) off_until: Option<Millis>,
    pub(super) cut_off_until: Millis,
    /// Whether it was drained when it last reached the cluster.
    pub(super) knows_drain: bool,
    pub(super) reboot: Option<Reboot>,
    pub(super) reporter: Reporter,
    /// The progress in the last report that has arrived.
    pub(super) received_progress: Vec<HookProgress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reboot {
    Queued { preceded_since: Option<Millis> },
    Draining,
    Booting,
    Returning { since: Millis },
}

impl Host {
    pub(super) fn is_on(&self) -> bool {
        self.off_until.is_none()
    }

    pub(super) fn holds_reboot_lock(&self) -> bool {
        !matches!(self.reboot, None | Some(Reboot::Queued { .. }))
    }
}

impl World {
    pub(super) fn is_connected(&self, host: usize) -> bool {
        self.has_quorum() && self.hosts[host].is_on() && self.hosts[host].cut_off_until <= self.now
    }

    pub(super) fn advance_host(&mut self, host: usize) {
        match self.hosts[host].off_until {
            Some(boot) if boot > self.now => return,
            Some(_) => self.boot(host),
            None => {}
        }
        if self.is_connected(host) {
            self.hosts[host].knows_drain = !self.cluster.own_records[host].drains.is_empty();
        }

        for id in self.hosts[host].instances.clone() {
            self.advance_announcer(id);
        }
        for hook in self.hosts[host].hooks.clone() {
            self.complete_queued_restart(hook);
            self.advance_hook(hook);
        }
        self.advance_plain_hook(host);
        self.advance_reboot(host);
        self.send_report(host);
    }

    pub(super) fn power_off(&mut self, host: usize, until: Millis) {
        self.hosts[host].off_until = Some(until);
        self.hosts[host].reporter.disconnect();
        if self.hosts[host].reboot == Some(Reboot::Draining) {
            self.hosts[host].reboot = Some(Reboot::Booting);
        }

        for hook in self.hosts[host].hooks.clone() {
            self.kill_hook(hook, 0);
            self.hooks[hook].is_restart_queued = false;
        }
        if let Some(hook) = &mut self.hosts[host].plain_hook {
            hook.kill();
        }
        for instance in &mut self.instances[self.hosts[host].instances.clone()] {
            instance.process = Process::Stopped;
            instance.is_working = false;
            instance.announcer.life = Life::Ended(Stop::Shutdown);
            instance.announcer.withholding = None;
        }
    }

    /// Takes the cluster's response to a request for a reboot.
    pub(super) fn answer_reboot(&mut self, host: usize, verdict: &Verdict) {
        let Some(Reboot::Queued { preceded_since }) = self.hosts[host].reboot else {
            return;
        };

        self.hosts[host].reboot = Some(match verdict {
            Verdict::Accepted => {
                self.note_reboot_grant(host);
                Reboot::Draining
            }
            Verdict::Wait(Obstacle::Precedence { .. }) | Verdict::Outdated => Reboot::Queued {
                preceded_since: preceded_since.or(Some(self.now)),
            },
            Verdict::Wait(_) => Reboot::Queued {
                preceded_since: None,
            },
        });
    }

    /// Returns what a member adds to a host's request.
    pub(super) fn origin(&self, host: usize) -> StepOrigin {
        let instances = self.instances[self.hosts[host].instances.clone()].iter();
        StepOrigin {
            time: self.now / SECOND,
            trust: StepTrust::Proven,
            services: instances
                .filter(|instance| instance.deadline.is_some())
                .map(|instance| instance.key.clone())
                .collect(),
        }
    }

    pub(super) fn to_drain(&self, host: usize, cause: Cause, reason: Option<&str>) -> Change {
        Change::Drain {
            host: self.hosts[host].name.clone(),
            cause,
            reason: reason.map(str::to_owned),
            seen: self.cluster.replica.revision(),
            services: Some(self.origin(host).services),
        }
    }

    fn boot(&mut self, host: usize) {
        self.trace(format_args!("h{host} boots"));
        self.hosts[host].off_until = None;
        for id in self.hosts[host].instances.clone() {
            self.start_service(id);
        }
    }

    fn advance_reboot(&mut self, host: usize) {
        let may_send = self.is_connected(host) && self.now.is_multiple_of(2 * SECOND);
        let is_drained = self.has_drain(host, Cause::Reboot);
        let mut instances = self.hosts[host].instances.clone();

        match self.hosts[host].reboot {
            Some(Reboot::Queued { preceded_since }) if may_send => {
                self.request_reboot(host, preceded_since)
            }
            // A restore or `host forget` has removed the drain.
            Some(Reboot::Draining) if !is_drained => self.hosts[host].reboot = None,
            Some(Reboot::Draining) => {
                if instances.all(|id| self.instances[id].announcer.is_withdrawn()) {
                    self.check_reboot(host);
                    let downtime = *self.random.pick(&[4, 15]) * SECOND;
                    self.power_off(host, self.now + downtime);
                }
            }
            _ if is_drained && may_send => {
                self.send_change(self.to_drain(host, Cause::Reboot, None), Sender::Nobody)
            }
            Some(Reboot::Booting) if !is_drained => {
                self.hosts[host].reboot = Some(Reboot::Returning { since: self.now })
            }
            Some(Reboot::Returning { since }) => {
                if self.is_back(host) || self.now >= since + REBOOT_PATIENCE {
                    self.hosts[host].reboot = None;
                }
            }
            Some(Reboot::Queued { .. } | Reboot::Booting) | None => {}
        }
    }

    /// Returns whether all services of a host work, and are announced if they should be.
    pub(super) fn is_back(&self, host: usize) -> bool {
        self.hosts[host].instances.clone().all(|id| {
            let is_replica = self.instances[id].is_working && !self.passes_check(id);
            is_replica || self.announcer_state(id) == AnnouncerState::Announced
        })
    }

    fn request_reboot(&mut self, host: usize, preceded_since: Option<Millis>) {
        let change = Change::Reboot(RebootRequest {
            host: self.hosts[host].name.clone(),
            reason: Some("update".to_owned()),
            seen: self.cluster.replica.revision(),
            is_overdue: preceded_since.is_some_and(|since| self.now >= since + REBOOT_PATIENCE),
            origin: self.origin(host),
        });
        self.send_change(change, Sender::Reboot(host));
    }
}
