//! Distinguishes the promotion of a replica from the failure of a service.
//!
//! A *role* is a service that only one host provides at a time, such as a database's primary. A
//! host that becomes the primary stops its replica service on purpose, so that stop is not a
//! failure.

use std::time::Duration;

use oxetcd_fleet::rollout::is_same_service;
use oxetcd_fleet::rollout::state::{FleetState, Health, Redundancy, ServiceInstance, Watch};

use super::observations::{Evidence, ObservedHost};
use super::redundancy::{ASSUMED_CHECK_PERIOD, REPORT_DELAY};
use super::timers::{Timer, Timers};

/// The maximum size of [`ServiceInstance::companions`], the services seen running alongside an instance.
const COMPANIONS_MAX: usize = 16;

/// A service that runs on one host at a time, such as a database primary. `host` is the host that
/// runs the service now, or a candidate to take it over.
pub(super) struct Role<'a> {
    pub(super) state: &'a FleetState,
    pub(super) host: &'a str,
    /// The key under which `host` announces the service.
    pub(super) key: &'a str,
}

/// Tracks which services stop when their host is promoted, for example from replica to primary, so
/// that those stops are not mistaken for failures.
pub(super) fn observe(state: &mut FleetState, evidence: &Evidence<'_>, timers: &mut Timers) {
    note_companions(state, evidence, timers);
    observe_regained_services(state, evidence, timers);
}

/// Records which services stay healthy on the same host as a single-host service, such as a
/// database primary.
///
/// These `companions` are known to work alongside the primary. If one of them stops when its host
/// becomes the primary, the stop is therefore treated as a failure.
fn note_companions(state: &mut FleetState, evidence: &Evidence<'_>, timers: &mut Timers) {
    let before = state.clone();

    for host in before.hosts.keys() {
        let report = evidence.observed.hosts.get(host);
        let passing = before
            .instances_of(host)
            .filter(|(_, instance)| instance.health.is_passing());
        let roles = passing
            .clone()
            .filter(|(_, instance)| instance.redundancy == Redundancy::Alone);

        for (role, instance) in roles {
            let candidates = passing
                .clone()
                .filter(|(key, _)| *key != role && !instance.companions.contains(*key))
                .take(COMPANIONS_MAX.saturating_sub(instance.companions.len()));

            for (key, _) in candidates {
                let timer = Timer::Companion(host.clone(), role.clone(), key.clone());
                if timers.elapsed(timer) >= proof_time(report)
                    && let Some(instance) = state.hosts[host].instances.get_mut(role)
                {
                    instance.companions.insert(key.clone());
                }
            }
        }
    }
}

/// Resumes monitoring a service that stopped because its host was promoted, once that service is
/// healthy again. For example, a database host stops its replica service when it becomes the
/// primary, and may later become a replica again.
fn observe_regained_services(state: &mut FleetState, evidence: &Evidence<'_>, timers: &mut Timers) {
    let before = state.clone();

    for (group, rollout) in &before.rollouts {
        for (host, participant) in &rollout.participants {
            let health = |key: &str| before.instance(host, key).map(|instance| instance.health);

            for key in &participant.installed.former_roles {
                let timer = Timer::Regained(host.clone(), key.clone());
                let is_regained = health(key).is_some_and(Health::is_passing)
                    && timers.elapsed(timer) >= proof_time(evidence.observed.hosts.get(host));
                if !is_regained || participant.is_losing_service() {
                    continue;
                }

                state.update_hooks(host, Some(group), |participant| {
                    participant.installed.former_roles.remove(key);
                    if let Some(Watch::Observing { keys }) = &mut participant.installed.watch {
                        // Stop monitoring the instances that this host has given up, such as its
                        // database primary. If the primary stayed in `keys`, the host's next
                        // promotion would go unnoticed.
                        keys.retain(|observed| health(observed).is_some_and(Health::is_remembered));
                        // Resume monitoring the service that stopped when this host was promoted.
                        keys.push(key.clone());
                    }
                });
            }
        }
    }
}

/// Returns how long to wait until a host's report reflects a new round of health checks. Until
/// then, the report may be stale. For example, it may still show a newly promoted primary as a
/// healthy replica.
fn proof_time(report: Option<&ObservedHost>) -> Duration {
    let report_age = report.map_or(Duration::ZERO, |report| report.age);
    longest_check_period(report) + REPORT_DELAY + report_age
}

/// Returns the longest health check period among a host's announcers, or `ASSUMED_CHECK_PERIOD` if none is reported.
pub(super) fn longest_check_period(report: Option<&ObservedHost>) -> Duration {
    let services = report.into_iter().flat_map(|report| &report.services);
    services
        .filter_map(|service| service.check_period)
        .max()
        .unwrap_or(ASSUMED_CHECK_PERIOD)
}

impl Role<'_> {
    /// Returns whether the service has failed over from a previous host.
    pub(super) fn has_predecessor(&self) -> bool {
        self.instances()
            .any(|instance| instance.health == Health::TakenOver)
    }

    /// Returns whether this single-host service, such as a database primary, is down and no other
    /// host has taken it over yet.
    pub(super) fn is_vacant(&self) -> bool {
        let is_former_holder = |instance: &ServiceInstance| {
            instance.redundancy == Redundancy::Alone && !instance.health.is_passing()
        };
        self.instances().next().is_some() && self.instances().all(is_former_holder)
    }

    /// Returns whether taking over this role could explain why the host stopped the service `lost`.
    /// For example, a host stops its replica service when it becomes the primary.
    pub(super) fn may_replace(&self, lost: &str) -> bool {
        // If any host has run both services together, one does not replace the other.
        !self
            .instances()
            .flat_map(|instance| &instance.companions)
            .any(|companion| is_same_service(lost, self.host, companion))
    }

    fn instances(&self) -> impl Iterator<Item = &ServiceInstance> {
        self.state
            .list_instances()
            .filter(|(_, key, _)| is_same_service(self.key, self.host, key))
            .map(|(_, _, instance)| instance)
    }
}
