//! Tracking of service instances: discovering them, rating their health, and forgetting them.

use std::collections::BTreeSet;
use std::time::Duration;

use oxetcd_fleet::rollout::change::RECORDS_MAX;
use oxetcd_fleet::rollout::instances::{KEYS_MAX, names_host};
use oxetcd_fleet::rollout::presence::{AnnouncerState, SILENCE};
use oxetcd_fleet::rollout::state::{FleetState, Health, Participant, Redundancy, ServiceInstance};
use oxetcd_fleet::rollout::{Change, RebootRequest};

use super::focus::Focus;
use super::hook_reports::HookReports;
use super::observations::{Evidence, ObservedHost, ObservedService};
use super::timers::{Timer, Timers};

/// How long the coordinator keeps tracking a service instance that was stopped on purpose. The stop
/// may be part of a restart, so the instance is forgotten only if it stays stopped for this long.
const STOP_GRACE: Duration = Duration::from_secs(7);

/// The time after a host's last report at which its `--ephemeral` service instances are forgotten.
const EPHEMERAL_SILENCE: Duration = Duration::from_secs(10 * 60);

/// Records the service instances listed in a request, so that they are known even if their host sends no reports.
pub(super) fn learn_from_request(state: &mut FleetState, evidence: &Evidence<'_>, change: &Change) {
    let (host, keys, is_trusted) = if let Change::Step {
        host,
        origin: Some(origin),
        ..
    }
    | Change::Reboot(RebootRequest { host, origin, .. }) = change
    {
        (host, &origin.services, origin.trust.is_trusted())
    } else if let Change::Drain {
        host,
        services: Some(services),
        ..
    } = change
    {
        (host, services, true)
    } else {
        return;
    };

    // Ignore the instances in an unauthenticated request if the host has sent a status report. Any
    // local user could forge the request to register fake instances.
    if !is_trusted && evidence.observed.hosts.contains_key(host) {
        return;
    }

    for key in keys.iter().filter(|key| evidence.is_announced(key)) {
        let instance = ServiceInstance {
            is_unproven: !is_trusted,
            ..ServiceInstance::default()
        };
        remember(state, host, key, instance);
    }
}

/// Updates the health of every service instance, and records which hosts have stopped reporting.
pub(super) fn observe(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    timers: &mut Timers,
    focus: Focus<'_>,
) {
    learn_from_reports(state, evidence);
    if state.is_migrating && timers.elapsed(Timer::Migrating) >= SILENCE {
        state.is_migrating = false;
    }

    let before = state.clone();
    let hosts = list_hosts(&before);
    learn_from_keys(state, evidence, &hosts);
    observe_hooks(state, &before, evidence, focus);

    for host in hosts {
        observe_silence(state, evidence, host);

        for (key, instance) in before.instances_of(host) {
            let updated = observe_instance(state, evidence, timers, (host, key), instance);
            if updated.as_ref() != Some(instance) {
                state.update_host(host, |record| {
                    record.instances.remove(key);
                    record
                        .instances
                        .extend(updated.map(|updated| (key.clone(), updated)));
                });
            }
            if instance.health.may_be_working() {
                note_disruption(state, host, key);
            }
        }
    }
}

/// If the service instance `key` is failing, attributes that to the hooks on `host` that are
/// applying or rolling back a change. This keeps the host's other hooks from being blamed.
fn note_disruption(state: &mut FleetState, host: &str, key: &str) {
    let is_failing = state
        .instance(host, key)
        .is_some_and(|instance| instance.failing_since.is_some());
    if !is_failing {
        return;
    }

    state.update_hooks(host, None, |participant| {
        if participant.is_changing() && participant.attempt.disrupted.len() < KEYS_MAX {
            participant.attempt.disrupted.insert(key.to_owned());
        }
    });
}

fn learn_from_reports(state: &mut FleetState, evidence: &Evidence<'_>) {
    // Check whether the coordinator is running for the first time. Either the cluster was just
    // upgraded, or `state` is still at its initial revision.
    let is_first_observation = state.is_migrating || state.revision == 1;

    for (host, report) in evidence.observed.hosts {
        // A report can lag behind the first announcement. Without an owner, that key would count as healthy.
        let is_own = |service: &&ObservedService| {
            let mut segments = service.key.split('/');
            service.state.claims_key()
                || !report.is_silent() && segments.any(|segment| names_host(segment, host))
        };
        for service in report.services.iter().filter(is_own) {
            if !report.is_silent() && evidence.is_announced(&service.key) {
                remember(state, host, &service.key, ServiceInstance::default());
            } else if report.is_silent() && is_first_observation {
                // The host stopped reporting before the coordinator first ran, so it is unknown
                // whether its service is redundant. Assume that it is, which protects the service's
                // last healthy instance. A needless wait is less harmful than an outage.
                let instance = ServiceInstance {
                    health: Health::Silent,
                    redundancy: Redundancy::Assumed,
                    ..ServiceInstance::default()
                };
                remember(state, host, &service.key, instance);
            }
        }
    }
}

/// Discovers service instances from their `/services/NAME/HOST` keys. This is a fallback for hosts
/// that report no announcers, for example because their daemon has no Unix socket.
fn learn_from_keys(state: &mut FleetState, evidence: &Evidence<'_>, hosts: &BTreeSet<&str>) {
    let lacks_announcers = |host: &str| {
        let report = evidence.observed.hosts.get(host);
        report.is_none_or(|report| report.services.is_empty())
    };
    if !hosts.iter().copied().any(lacks_announcers) {
        return;
    }

    for key in evidence.listing("services/").keys() {
        if let Some(host) = key.split('/').nth(2)
            && hosts.contains(host)
            && lacks_announcers(host)
        {
            let is_trusted = state
                .hooks_of(host)
                .any(|(_, participant)| participant.hook.trust.is_trusted());
            let instance = ServiceInstance {
                is_unproven: !is_trusted,
                ..ServiceInstance::default()
            };
            remember(state, host, key, instance);
        }
    }
}

/// Records a new service instance, unless that would exceed the limit on hosts or on instances per host.
fn remember(state: &mut FleetState, host: &str, key: &str, instance: ServiceInstance) {
    let can_add = match state.hosts.get(host) {
        Some(record) => !record.instances.contains_key(key) && record.instances.len() < KEYS_MAX,
        None => state.hosts.len() < RECORDS_MAX,
    };

    if can_add {
        state.update_host(host, |record| {
            record.instances.insert(key.to_owned(), instance);
        });
    }
}

fn observe_silence(state: &mut FleetState, evidence: &Evidence<'_>, host: &str) {
    let report = evidence.observed.hosts.get(host);
    let has_hooks = state.hooks_of(host).next().is_some();
    let had_reported = state
        .hosts
        .get(host)
        .is_some_and(|record| record.has_reported);
    let has_reported = has_hooks && (had_reported || report.is_some());
    if has_reported != had_reported {
        state.update_host(host, |record| record.has_reported = has_reported);
    }

    let is_silent = match report {
        Some(report) => report.is_silent(),
        // There is no report, for example because all members have restarted and lost their
        // reports. Treat the host as silent if it is known to have sent one before, or if it has not
        // been heard of since a restore.
        None => {
            has_reported_before(state, evidence.observed.hook_reports, host)
                || state.hooks_of(host).any(|(_, hook)| hook.is_unconfirmed())
        }
    };
    let has_records = has_hooks
        || state.hosts.get(host).is_some_and(|record| {
            !record.instances.is_empty()
                || !record.followers.is_empty()
                || record.absence.is_some()
                || record.reboot.is_some()
        });

    let is_silent = is_silent && has_records;
    if is_silent == state.is_silent(host) {
        return;
    }
    state.update_host(host, |record| record.is_silent = is_silent);

    // If the host has stopped reporting, cancel its queued reboot and suspend its turn requests, so
    // that it blocks no other host. If the host is in fact still running, it will repeat its
    // requests.
    if is_silent {
        state.update_host(host, |record| record.reboot = None);
        state.update_hooks(host, None, Participant::suspend_request);
    }
}

/// Lists the hosts that have a record, or take part in a rollout.
fn list_hosts(state: &FleetState) -> BTreeSet<&str> {
    let mut hosts = BTreeSet::from_iter(state.hosts.keys().map(String::as_str));
    for rollout in state.rollouts.values() {
        hosts.extend(rollout.participants.keys().map(String::as_str));
    }
    hosts
}

/// Lists the hosts that would become silent if their reports were missing.
pub(super) fn list_reporting_hosts<'a>(
    state: &'a FleetState,
    reports: &HookReports,
) -> impl Iterator<Item = &'a str> {
    list_hosts(state)
        .into_iter()
        .filter(|host| !state.is_silent(host) && has_reported_before(state, reports, host))
}

/// Returns whether the records prove that `host` sends reports. Every host of a site does.
fn has_reported_before(state: &FleetState, reports: &HookReports, host: &str) -> bool {
    // Require the site to exist, because a hand-written hook may also have a key of that form.
    let mut sites = state
        .hooks_of(host)
        .filter_map(|(group, _)| group.to_site());
    let mut instances = state.instances_of(host);
    state
        .hosts
        .get(host)
        .is_some_and(|record| record.has_reported)
        || sites.any(|site| reports.sites.contains_key(site))
        || instances.any(|(_, instance)| instance.is_reported)
}

/// Records which hooks are not running, and suspends the requests for turns that no hook would take.
fn observe_hooks(
    state: &mut FleetState,
    before: &FleetState,
    evidence: &Evidence<'_>,
    focus: Focus<'_>,
) {
    let observed = evidence.observed;

    for (group, rollout) in focus.list_rollouts(before) {
        for (host, known) in &rollout.participants {
            let report = observed.hosts.get(host);
            let is_stopped =
                report.is_some_and(|report| report.stopped_hooks.contains(&group.hook));
            // A hook sends no step while the order holds back newer keys, so it cannot withdraw its request.
            let is_deferred = known.wanted().is_some_and(|wanted| {
                observed.hook_reports.find_deferred_index(host, group) > Some(wanted.index)
            });

            if (is_stopped != known.is_stopped || is_deferred)
                && let Some(participant) = state.participant_mut(host, group)
            {
                participant.is_stopped = is_stopped;
                if is_stopped || is_deferred {
                    participant.suspend_request();
                }
            }
        }
    }
}

/// Reassesses the health of the service instance `key` on `host`. Returns the instance's updated
/// record, or `None` if the record should be removed.
fn observe_instance(
    state: &FleetState,
    evidence: &Evidence<'_>,
    timers: &mut Timers,
    (host, key): (&str, &str),
    before: &ServiceInstance,
) -> Option<ServiceInstance> {
    let announcer = evidence.find_announcer(host, key);
    let mut instance = before.clone();

    if let Some(announcer) = announcer {
        describe(&mut instance, announcer);
    } else if let Some(deadline) = evidence.find_deadline(key)
        && instance.is_reported
    {
        // The announcer is missing from its host's report. If its key is still being renewed, the
        // announcer is alive but cannot report. In that case, clear `is_reported`, so that health
        // is inferred from the key alone.
        instance.is_reported =
            !timers.was_renewed(Timer::Unreported(host.to_owned(), key.to_owned()), deadline);
    }

    let announcer = announcer.map(|announcer| announcer.state);
    let health = rate(state, evidence, (host, key), &instance, announcer);
    if before.health.is_remembered() || health.is_passing() {
        instance.health = health;
    }

    // An announcer that has lost the cluster, as in an election, shows no new failure of its service.
    let is_only_cut_off =
        announcer == Some(AnnouncerState::Disconnected) && before.failing_since.is_none();
    let is_failing =
        matches!(instance.health, Health::Suspect | Health::Failed) && !is_only_cut_off;
    instance.failing_since =
        is_failing.then(|| before.failing_since.unwrap_or(evidence.observed.unix_time));
    instance.failing_follower = (evidence.observed.find_failing_follower)(key);

    let is_in_turn_or_reboot = || state.is_absent(host) || state.has_turn(host);
    let is_forgotten = if evidence.observed.hook_reports.is_retired(host, key) {
        !evidence.is_announced(key)
    } else if instance.health == Health::Released {
        !evidence.is_announced(key) && !state.is_migrating
    } else if instance.health == Health::Stopped {
        // An unfinished change waits for its services even without a turn. Only this record can
        // tell the host that a role has moved.
        let owes_role = instance.redundancy == Redundancy::Alone
            && state.hooks_of(host).any(|(_, participant)| {
                (participant.is_changing() || participant.is_broken())
                    && participant.hook.affects(key, &instance)
            });
        // A site states where its services run, so a stop does not reduce their instances.
        !is_in_turn_or_reboot()
            && !owes_role
            && !state.is_declared_by_site(host, key)
            && timers.elapsed(Timer::Stopped(host.to_owned(), key.to_owned())) >= STOP_GRACE
    } else if instance.health == Health::TakenOver && announcer.is_none() {
        !is_in_turn_or_reboot() && !evidence.is_announced(key)
    } else if instance.is_ephemeral {
        let has_shut_down = announcer == Some(AnnouncerState::ShutDown) && !is_in_turn_or_reboot();
        has_shut_down
            || state.is_silent(host)
                && timers.elapsed(Timer::Silent(host.to_owned())) >= EPHEMERAL_SILENCE
    } else {
        false
    };
    (!is_forgotten).then_some(instance)
}

fn describe(instance: &mut ServiceInstance, announcer: &ObservedService) {
    instance.unit.clone_from(&announcer.unit);
    instance.declared_redundant = announcer.declared_redundant;
    instance.has_check = announcer
        .check_period
        .is_some_and(|period| !period.is_zero());
    instance.is_ephemeral = announcer.is_ephemeral;
    instance.is_primary = announcer.primary.map(|check| check.is_primary);
    instance.is_reported = true;
    instance.is_unproven = false;
}

/// Derives a service instance's health from its announced key and from its announcer's last report.
/// The report may be out of date, whereas the key is always current.
fn rate(
    state: &FleetState,
    evidence: &Evidence<'_>,
    (host, key): (&str, &str),
    instance: &ServiceInstance,
    announcer: Option<AnnouncerState>,
) -> Health {
    if state.is_silent(host) && announcer != Some(AnnouncerState::Stopped) {
        return Health::Silent;
    }

    let claims_key = announcer.map_or(!instance.is_reported, AnnouncerState::claims_key);
    let has_key =
        evidence.is_announced(key) && (claims_key || !is_claimed_elsewhere(evidence, key));
    if has_key {
        return match announcer {
            Some(AnnouncerState::Announced) => Health::Healthy,
            Some(AnnouncerState::Settling) => Health::Settling,
            None if !instance.is_reported => Health::Healthy,
            Some(_) | None => Health::Suspect,
        };
    }

    match announcer {
        Some(
            AnnouncerState::Announced | AnnouncerState::Settling | AnnouncerState::Disconnected,
        ) => Health::Disconnected,
        Some(AnnouncerState::Withdrawn) => Health::Withdrawn,
        Some(AnnouncerState::Stopped) => Health::Stopped,
        Some(AnnouncerState::ShutDown) => Health::Silent,
        None if state.is_drained(host) => Health::Withdrawn,
        Some(AnnouncerState::Suspect | AnnouncerState::Down) | None => Health::Failed,
    }
}

/// Returns whether any host that still sends reports claims to announce `key`. Several hosts may
/// use one key, such as the key of a primary that fails over between them.
fn is_claimed_elsewhere(evidence: &Evidence<'_>, key: &str) -> bool {
    let claims = |report: &ObservedHost| {
        report
            .service(key)
            .is_some_and(|service| service.state.claims_key())
    };
    evidence
        .observed
        .hosts
        .values()
        .any(|report| !report.is_silent() && claims(report))
}
