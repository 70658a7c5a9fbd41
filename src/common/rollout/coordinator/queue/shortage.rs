//! Blocks a turn, a reboot or a drain that would leave a service with too few healthy instances.

use oxetcd_fleet::rollout::OutCause;
use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::state::{Health, ServiceInstance};

use super::blocker::{Blocker, Shortage};
use super::disruption::Disruption;
use super::safety::{Minimum, Safety};
use crate::coordinator::rules::Rule;

/// An unavailable instance, whose return would relieve a shortage.
struct Awaited<'a> {
    host: &'a str,
    health: Health,
    disruption: Option<Disruption<'a>>,
}

impl<'a> Safety<'a> {
    /// Returns a blocker if `planned` would take down an instance that its service cannot spare.
    pub(super) fn check_instances(
        &self,
        planned: &Disruption<'a>,
        others: &[Disruption<'a>],
    ) -> Option<Blocker> {
        self.list_shortages(planned, others).next()
    }

    /// Returns a blocker for each instance that `planned` would take down, and that its service
    /// cannot spare.
    pub(super) fn list_shortages(
        &self,
        planned: &Disruption<'a>,
        others: &[Disruption<'a>],
    ) -> impl Iterator<Item = Blocker> {
        self.list_at_risk(planned)
            .filter_map(move |(key, instance)| self.check_instance(planned, key, instance, others))
    }

    /// Lists the instances on which `planned` relies while it takes down the instance `key`.
    pub(super) fn list_required(
        &self,
        planned: &Disruption<'a>,
        key: &'a str,
        others: &[Disruption<'a>],
    ) -> Vec<String> {
        let Some(service) = ServicePattern::of(key, planned.host) else {
            return Vec::new();
        };
        let required = self.count_required(planned, service);
        self.list_substitutes(planned, service, others, |_| true, required)
    }

    /// Returns a blocker if the service of `instance` cannot spare it.
    pub(super) fn check_instance(
        &self,
        planned: &Disruption<'a>,
        key: &'a str,
        instance: &ServiceInstance,
        others: &[Disruption<'a>],
    ) -> Option<Blocker> {
        if !Rule::LastInstance.applies() || instance.declared_redundant == Some(false) {
            return None;
        }
        let service = ServicePattern::of(key, planned.host)?;
        let remaining = self.list_required(planned, key, others);
        if remaining.len() >= self.count_required(planned, service) {
            return None;
        }

        let mut awaited = self.list_unavailable(planned, key, service, &remaining, others);
        let mut shortage = None;
        if let Some(minimum) = self.find_minimum(planned, service) {
            awaited.extend(self.list_lacking(&minimum, others));
            let found = Shortage {
                hook: minimum.hook.group.hook.clone(),
                required: minimum.required,
                remaining: remaining.len(),
                expected: minimum.expected,
            };
            if remaining.len() + awaited.len() < minimum.required {
                return Some(Blocker::ImpossibleMinimum {
                    service: service.name(),
                    shortage: found,
                });
            }
            shortage = Some(found);
        } else if planned.is_undo_by_reload() {
            // The instance keeps running, and the undone change may be what keeps the others down.
            return None;
        }

        // Name the instance that is likely to recover first. A service's only instance awaits none.
        let first = awaited.into_iter().max_by_key(Awaited::rank)?;
        Some(Blocker::LastInstance {
            service: service.name(),
            host: first.host.to_owned(),
            health: first.health,
            cause: first.cause(),
            shortage,
        })
    }

    /// Lists the remembered peers of the instance `key` that are not among `remaining`.
    fn list_unavailable(
        &self,
        planned: &Disruption<'a>,
        key: &str,
        service: ServicePattern<'a>,
        remaining: &[String],
        others: &[Disruption<'a>],
    ) -> Vec<Awaited<'a>> {
        let mut unavailable = Vec::new();
        for peer in self.list_peers(planned, service) {
            let health = peer.instance.health;
            let serves_same_key = peer.key == key
                && health.is_passing()
                && others.iter().all(|other| other.host != peer.host);
            let is_available = serves_same_key || remaining.iter().any(|other| other == peer.key);
            if is_available || !health.is_remembered() {
                continue;
            }

            let disruption = others.iter().rfind(|other| {
                self.takes_out(other, &peer, planned)
                    || other.host == peer.host && other.is_return()
            });
            unavailable.push(Awaited {
                host: peer.host,
                health,
                disruption: disruption.copied(),
            });
        }
        unavailable
    }

    /// Lists the expected instances that were stopped, or have never been announced.
    fn list_lacking(&self, minimum: &Minimum<'a>, others: &[Disruption<'a>]) -> Vec<Awaited<'a>> {
        let mut lacking = Vec::new();
        for &host in &minimum.lacking {
            let is_being_set_up = self.state.hooks_of(host).any(|(_, participant)| {
                participant.hook.is_new
                    && participant.is_changing()
                    && participant.attempt.retries == 0
            });
            let health = if self.state.is_silent(host) {
                Health::Silent
            } else if is_being_set_up {
                Health::Suspect
            } else {
                Health::Failed
            };
            let disruption = others.iter().rfind(|other| other.host == host).copied();
            lacking.push(Awaited {
                host,
                health,
                disruption,
            });
        }
        lacking
    }
}

impl Awaited<'_> {
    /// Returns a value that is higher for an instance that is likely to recover sooner.
    fn rank(&self) -> (bool, bool, bool) {
        let is_temporary = self
            .disruption
            .is_some_and(|other| other.is_running() || other.is_return());
        (
            is_temporary,
            self.health.is_announced(),
            self.health != Health::Silent,
        )
    }

    fn cause(&self) -> Option<OutCause> {
        let disruption = self.disruption?;
        if self.health == Health::Failed && disruption.is_failed_repair() {
            return None;
        }
        Some(disruption.cause())
    }
}
