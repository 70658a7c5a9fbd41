//! Distinguishes redundant services, such as web backends, from services that fail over between
//! hosts, such as a database's primary.
//!
//! Two announced keys do not prove redundancy, because a demoted primary keeps its key until its
//! next health check. A service counts as redundant once two instances have each passed a check
//! while both were announced.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::presence::AnnouncerState;
use oxetcd_fleet::rollout::state::{FleetState, Health, Redundancy, ServiceInstance};

use super::observations::Evidence;
use super::timers::{Timer, Timers};

/// The assumed maximum time between two health check results, if an announcer does not report that
/// time. It is the default check interval plus the default check timeout.
pub(super) const ASSUMED_CHECK_PERIOD: Duration = Duration::from_secs(20);

/// The time allowed for a health check's result to appear in the host's status report.
pub(super) const REPORT_DELAY: Duration = Duration::from_millis(500);

/// One instance of a service on a host. Despite the name, it is unrelated to cluster members.
#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    pub(super) host: &'a str,
    pub(super) key: &'a str,
    pub(super) instance: &'a ServiceInstance,
}

/// Service instances, grouped by the key pattern that identifies their service.
pub(super) type Services<'a> = BTreeMap<ServicePattern<'a>, Vec<Member<'a>>>;

pub(super) fn group_by_service(state: &FleetState) -> Services<'_> {
    let mut services = Services::new();
    for member in list_members(state) {
        if let Some(service) = ServicePattern::of(member.key, member.host) {
            services.entry(service).or_default().push(member);
        }
    }
    services
}

/// Lists the recorded instances of all services.
pub(super) fn list_members(state: &FleetState) -> impl Iterator<Item = Member<'_>> {
    state.list_instances().map(|(host, key, instance)| Member {
        host,
        key,
        instance,
    })
}

/// Updates whether each instance counts as redundant, based on the other instances of its service.
/// Also marks an instance as `TakenOver` if its service has failed over to another host.
pub(super) fn observe(state: &mut FleetState, evidence: &Evidence<'_>, timers: &mut Timers) {
    let before = state.clone();

    for members in group_by_service(&before).into_values() {
        let is_redundant = is_redundant(&members);

        let overlaps = |member: &Member<'_>| {
            can_be_redundant(member)
                && member.instance.health.is_passing()
                && has_peer(member, &members, Health::is_passing)
        };
        // Detect an instance that has just appeared. Health checks from before its arrival must be
        // ignored, because they cannot prove that the old and new instances work at the same time.
        let has_newcomer = members.iter().any(|member| {
            let is_new = matches!(
                member.instance.redundancy,
                Redundancy::Alone | Redundancy::Assumed
            );
            is_new && !member.instance.is_unproven && overlaps(member)
        });

        for member in &members {
            let mut instance = member.instance.clone();
            instance.redundancy = if is_redundant && can_be_redundant(member) {
                Redundancy::Redundant
            } else if overlaps(member) {
                rate_overlap(evidence, timers, member, has_newcomer)
            } else if instance.redundancy == Redundancy::Assumed
                && instance.health == Health::Silent
            {
                Redundancy::Assumed
            } else {
                Redundancy::Alone
            };

            if instance.redundancy == Redundancy::Alone
                && has_failed_over(evidence, member, &members)
                && !must_return(&before, member)
            {
                instance.health = Health::TakenOver;
            }
            // Clear `had_peer` once no other host is known to provide this service. While the flag
            // is set, this instance is expected to return after a turn or drain, so a failover to
            // another host would not be recognized.
            // Also clear it once the instance passes its check alone, as a primary does.
            let runs_alone = instance.has_check
                && instance.health.is_passing()
                && instance.redundancy == Redundancy::Alone;
            if instance.had_peer
                && (runs_alone || !has_peer(member, &members, Health::is_remembered))
            {
                instance.had_peer = has_foreign_key(&before, evidence, member.host, member.key);
            }

            if instance != *member.instance {
                state.update_host(member.host, |record| {
                    record.instances.insert(member.key.to_owned(), instance);
                });
            }
        }
    }
}

/// For each service that `host` announces, records in `had_peer` whether another host announces it
/// too.
///
/// Called just before a turn or a drain takes `host` out of service. Without this record, a service
/// that was already running on both hosts could then appear to have failed over.
pub(super) fn note_peers(state: &mut FleetState, evidence: &Evidence<'_>, host: &str) {
    let before = state.clone();
    state.update_host(host, |record| {
        for (key, instance) in &mut record.instances {
            if instance.health.is_announced() {
                // An unhealthy instance could be a database primary that has just been demoted. So
                // could a healthy one that has been running alone, because its health check takes
                // time to notice a demotion.
                let may_be_demoted = !instance.health.is_passing()
                    || instance.has_check && instance.redundancy == Redundancy::Alone;
                // Never set `had_peer` for an instance that might have been demoted. The apparent
                // peer could be the new primary, and the flag would hide that failover.
                instance.had_peer =
                    !may_be_demoted && has_foreign_key(&before, evidence, host, key);
            }
        }
    });
}

/// Returns whether a host other than `host` announces the same service as `key`. Ignores the keys
/// of unhealthy instances, such as the key of a dead database primary.
fn has_foreign_key(state: &FleetState, evidence: &Evidence<'_>, host: &str, key: &str) -> bool {
    let Some(service) = ServicePattern::of(key, host) else {
        return false;
    };

    let is_live = |other: &String| {
        state.hosts.iter().all(|(owner, record)| {
            record
                .instances
                .get(other)
                .is_none_or(|instance| owner != host && instance.health.is_passing())
        })
    };
    evidence
        .listing(service.directory)
        .keys()
        .any(|other| service.has_instance(other) && is_live(other))
}

/// Returns whether `member` has a peer in `members`. A peer is an instance that runs on a different
/// host, and whose health satisfies `is_wanted`.
fn has_peer(member: &Member<'_>, members: &[Member<'_>], is_wanted: fn(Health) -> bool) -> bool {
    members.iter().any(|peer| {
        // An unauthenticated (`is_unproven`) instance could be forged, so it cannot be the peer of
        // an authenticated one.
        let may_count = !peer.instance.is_unproven || member.instance.is_unproven;
        is_wanted(peer.instance.health) && may_count && peer.host != member.host
    })
}

fn can_be_redundant(member: &Member<'_>) -> bool {
    member.instance.health.is_remembered() && member.instance.declared_redundant != Some(false)
}

fn is_redundant(members: &[Member<'_>]) -> bool {
    let candidates = members.iter().filter(|member| can_be_redundant(member));

    let is_declared = candidates
        .clone()
        .any(|member| member.instance.declared_redundant == Some(true));

    let mut proven = candidates.filter(|member| {
        matches!(
            member.instance.redundancy,
            Redundancy::Checked | Redundancy::Redundant
        )
    });
    let is_proven_on_two_hosts = proven
        .next()
        .is_some_and(|first| proven.any(|other| other.host != first.host));
    is_declared || is_proven_on_two_hosts
}

/// Checks whether the service instance `member` can be healthy while another instance is announced.
/// Returns `Checked` once that has been observed, and `Overlapping` until then.
///
/// Two announced keys are not enough to show redundancy. After a failover, the old instance keeps
/// its key until its next health check.
fn rate_overlap(
    evidence: &Evidence<'_>,
    timers: &mut Timers,
    member: &Member<'_>,
    has_newcomer: bool,
) -> Redundancy {
    let timer = Timer::Overlapping(member.host.to_owned(), member.key.to_owned());
    if has_newcomer {
        timers.stop(&timer);
    } else if member.instance.redundancy == Redundancy::Checked {
        return Redundancy::Checked;
    }

    let report = evidence.observed.hosts.get(member.host);
    let announcer = evidence.find_announcer(member.host, member.key);
    let check_period = announcer
        .and_then(|announcer| announcer.check_period)
        .unwrap_or(ASSUMED_CHECK_PERIOD);

    // Measure how long both instances have been announced. Count only up to the host's last report,
    // because the host may have died since.
    let reported_overlap = timers
        .elapsed(timer.clone())
        .saturating_sub(report.map_or(Duration::ZERO, |report| report.age));
    // An instance that stays announced for a whole check period must have passed a check.
    let has_passed_check = reported_overlap >= check_period + REPORT_DELAY;
    let was_renewed = evidence
        .find_deadline(member.key)
        .is_some_and(|deadline| timers.was_renewed(timer, deadline));

    // An instance without a health check must also renew its key, to show that it is alive.
    if has_passed_check && (member.instance.has_check || was_renewed) {
        Redundancy::Checked
    } else {
        Redundancy::Overlapping
    }
}

/// Returns whether the instance `member` is down while another host announces the same service.
fn has_failed_over(evidence: &Evidence<'_>, member: &Member<'_>, members: &[Member<'_>]) -> bool {
    let health = member.instance.health;
    if matches!(health, Health::Failed | Health::Silent | Health::Withdrawn) {
        return has_peer(member, members, Health::is_announced);
    }

    // Count the instance as down if its announcer reports so, even though its key still exists.
    // After a crash, the key remains until it expires.
    let announcer = evidence.find_announcer(member.host, member.key);
    let has_stale_key = health == Health::Suspect
        && announcer.is_some_and(|announcer| announcer.state == AnnouncerState::Down);
    has_stale_key && has_peer(member, members, Health::is_passing)
}

/// Returns whether a service instance is expected to come back after the turn or drain that took it
/// down.
fn must_return(state: &FleetState, member: &Member<'_>) -> bool {
    let is_absent = state.is_absent(member.host);
    let is_in_rollout = state.hooks_of(member.host).any(|(_, participant)| {
        let is_observed = participant
            .watch()
            .is_some_and(|watch| watch.was_working(member.key));
        participant.has_turn() || participant.is_broken() || is_observed
    });

    // Expect the instance back only if it ran alongside another instance (`had_peer`). A sole
    // instance, such as a database primary, can move to another host for good.
    member.instance.had_peer && can_be_redundant(member) && (is_absent || is_in_rollout)
}
