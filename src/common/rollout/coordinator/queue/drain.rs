//! Decides whether an operator's drain may begin.
//!
//! A drain differs from a turn or a reboot in that the services keep running. So a withdrawn primary
//! keeps its role, and no failover ends the outage.

use oxetcd_fleet::rollout::advice::format_host_command;
use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::presence::AnnouncerState;
use oxetcd_fleet::rollout::state::{FollowerPresence, Health, ServiceInstance};
use oxetcd_fleet::rollout::{ListedBlocker, Verdict};

use super::blocker::Blocker;
use super::disruption::{Disruption, DisruptionKind};
use super::{Answer, Queue, is_stalled};
use crate::coordinator::observations::{Evidence, ObservedService};

impl<'a> Queue<'a> {
    /// Decides whether an operator may drain `host` now. Unless it is forced, the drain does not
    /// begin in these cases:
    ///
    /// - `host` is running `before-start`. The drain would end its turn, and so free the lock.
    /// - A load balancer's hook is failing or away, so traffic could keep going to `host`.
    /// - `host` has the last healthy instance of a service, or one that `min-healthy` needs.
    /// - `host` has the primary of a service.
    pub(in crate::coordinator) fn check_drain(
        &self,
        evidence: &Evidence<'_>,
        host: &'a str,
        is_forced: bool,
    ) -> Answer {
        let planned = Disruption::of_host(host, DisruptionKind::Drained);
        let mut answer = Answer {
            substitutes: self.list_substitutes(&planned),
            ..Answer::accepted()
        };

        let Some(blocker) = self.find_drain_blocker(evidence, &planned) else {
            // An overdue follower no longer delays the drain, but deserves a warning.
            let overdue = self
                .safety
                .find_absent_follower(&planned, FollowerPresence::Overdue);
            answer.blocker = overdue.map(|blocker| self.explain_blocker((host, None), &blocker));
            return answer;
        };

        if !is_forced {
            answer.verdict = Verdict::Wait(blocker.to_obstacle(host));
        }
        answer.blocker = Some(ListedBlocker {
            command: (!is_forced).then(|| format_host_command("drain --force", host)),
            ..self.explain_blocker((host, None), &blocker)
        });
        answer
    }

    fn find_drain_blocker(
        &self,
        evidence: &Evidence<'_>,
        planned: &Disruption<'a>,
    ) -> Option<Blocker> {
        let host = planned.host;
        let is_migrating = self.state.hooks_of(host).any(|(_, participant)| {
            participant.hook.has_before_start()
                && participant.has_start_lock()
                && !is_stalled(self.state, host, participant)
        });
        if is_migrating {
            return Some(Blocker::BeforeStart {
                host: host.to_owned(),
            });
        }

        let at_risk = self.safety.list_at_risk(planned);
        let serving = Vec::from_iter(
            at_risk
                .filter(|(key, instance)| !self.is_out_of_service(evidence, host, key, instance)),
        );
        if serving.is_empty() && self.state.is_silent(host) {
            return None;
        }

        let mut others = self.disruptions.clone();
        others.retain(|other| other.is_trusted);
        if let Some(blocker) = self.safety.check_followers(planned, &others) {
            return Some(blocker);
        }

        // Prefer a blocker that needs an operator, so that the drain does not first wait in vain.
        let blockers = serving.into_iter().filter_map(|(key, instance)| {
            self.check_primary(host, key)
                .or_else(|| self.safety.check_instance(planned, key, instance, &others))
                .or_else(|| self.check_sole_announcement(evidence, planned, key, instance))
        });
        blockers.max_by_key(|blocker| self.is_stuck(blocker, None))
    }

    /// Returns whether an instance gets no traffic, and is not about to get any.
    fn is_out_of_service(
        &self,
        evidence: &Evidence<'_>,
        host: &str,
        key: &str,
        instance: &ServiceInstance,
    ) -> bool {
        // The announcers of a silent host outlive its daemon, and still follow a drain.
        if self.state.is_silent(host) {
            return !evidence.is_announced(key);
        }

        let mut hooks = self.state.hooks_of(host);
        instance.health == Health::Withdrawn && !hooks.any(|(_, hook)| hook.is_running())
    }

    fn check_primary(&self, host: &'a str, key: &'a str) -> Option<Blocker> {
        let service = ServicePattern::of(key, host)?;
        self.is_serving_primary(host, key)
            .then(|| Blocker::HasPrimary {
                service: service.name(),
                host: host.to_owned(),
            })
    }

    /// Returns a blocker if `key` is its service's only announcement, although another host has an
    /// announcer for that service. The records lack such a host if its check has never passed, as on
    /// the replicas of a database that announces only its primary.
    fn check_sole_announcement(
        &self,
        evidence: &Evidence<'_>,
        planned: &Disruption<'a>,
        key: &'a str,
        instance: &ServiceInstance,
    ) -> Option<Blocker> {
        let service = ServicePattern::of(key, planned.host)?;
        if !evidence.is_announced(key) || self.safety.find_substitute(planned, key, &[]).is_some() {
            return None;
        }

        let is_failing_peer = |announcer: &ObservedService| {
            service.has_instance(&announcer.key) && announcer.state == AnnouncerState::Down
        };
        let (peer, _) = evidence.observed.hosts.iter().find(|(name, report)| {
            *name != planned.host
                && !report.is_silent()
                && report.services.iter().any(is_failing_peer)
        })?;

        if instance.declared_redundant == Some(false) {
            return Some(Blocker::HasPrimary {
                service: service.name(),
                host: planned.host.to_owned(),
            });
        }
        Some(Blocker::LastInstance {
            service: service.name(),
            host: peer.clone(),
            health: Health::Failed,
            cause: None,
            shortage: None,
        })
    }
}
