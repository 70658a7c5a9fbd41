//! Remembers the followers, such as the hooks of load balancers, and the instances on their lists.

use std::collections::BTreeMap;
use std::time::Duration;

use oxetcd_fleet::rollout::change::RECORDS_MAX;
use oxetcd_fleet::rollout::state::{FleetState, FollowerPresence, FollowerRecord};

use super::observations::{Evidence, ObservedFollower, ObservedHost};
use super::timers::{Timer, Timers};

/// The time for which a stopped or silent follower delays withdrawals.
const FOLLOWER_GRACE: Duration = Duration::from_secs(60);

/// The age up to which a report is no sign that its host has lost the cluster. Heartbeats are at
/// most 2 s apart.
const CONNECTED_AGE_MAX: Duration = Duration::from_secs(3);

/// The maximum number of instances that are remembered from one follower's list. An instance beyond
/// the limit does not count as a substitute while the follower is away.
const LISTED_MAX: usize = 1024;

/// Removes the withdrawn instances from the list of each follower that may have seen the withdrawal.
///
/// This does not wait for the confirmation, because a follower can apply a withdrawal and lose its
/// daemon before it reports that. A new leader cannot tell what a follower has seen.
pub(super) fn note_withdrawals(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    is_new_leader: bool,
) {
    for (host, record) in &state.hosts.clone() {
        let report = evidence.observed.hosts.get(host);
        let is_connected = report.is_some_and(|report| report.age < CONNECTED_AGE_MAX);
        if !is_connected && !is_new_leader {
            continue;
        }

        for (hook, follower) in &record.followers {
            let is_announced = |key: &String| evidence.is_announced(key);
            if follower.presence != FollowerPresence::Running
                || follower.listed.iter().all(is_announced)
            {
                continue;
            }

            let mut updated = follower.clone();
            updated.listed.retain(is_announced);
            state.update_host(host, |record| {
                record.followers.insert(hook.clone(), updated);
            });
        }
    }
}

/// Records which followers run, which are away, and which no longer exist.
pub(super) fn observe(state: &mut FleetState, evidence: &Evidence<'_>, timers: &mut Timers) {
    let reports = evidence.observed.hosts;
    for (host, report) in reports.iter().filter(|(_, report)| !report.is_silent()) {
        learn_from_report(state, host, report);
    }

    for (host, record) in &state.hosts.clone() {
        let report = reports.get(host);
        let mut followers = BTreeMap::new();

        for (hook, known) in &record.followers {
            let observed = match report {
                Some(report) if !report.is_silent() => report.followers.get(hook),
                Some(_) | None => Some(&ObservedFollower::Away),
            };
            // An autoscaled host has left for good once its ephemeral instances are forgotten.
            let is_ephemeral = report
                .is_some_and(|report| report.services.iter().any(|service| service.is_ephemeral));
            let has_left = is_ephemeral && record.instances.is_empty();

            let follower = match observed {
                Some(ObservedFollower::Running(confirmed)) => merge(known, confirmed),
                Some(ObservedFollower::Away) if !has_left => {
                    let timer = Timer::FollowerAway(host.clone(), hook.clone());
                    mark_away(known, timers.elapsed(timer))
                }
                Some(ObservedFollower::Away) | None => continue,
            };
            followers.insert(hook.clone(), follower);
        }

        if followers != record.followers {
            state.update_host(host, |record| record.followers = followers);
        }
    }
}

fn learn_from_report(state: &mut FleetState, host: &str, report: &ObservedHost) {
    for (hook, observed) in &report.followers {
        let can_add = match state.hosts.get(host) {
            Some(record) => !record.followers.contains_key(hook),
            None => state.hosts.len() < RECORDS_MAX,
        };

        if can_add && matches!(observed, ObservedFollower::Running(_)) {
            state.update_host(host, |record| {
                record
                    .followers
                    .insert(hook.clone(), FollowerRecord::default());
            });
        }
    }
}

/// Returns the record of a running follower. Its known instances stay listed, because a hook that
/// has just restarted confirms nothing yet.
fn merge(known: &FollowerRecord, confirmed: &FollowerRecord) -> FollowerRecord {
    let still_followed = known.listed.iter().filter(|key| confirmed.follows(key));
    let mut merged = confirmed.clone();
    merged.listed.extend(still_followed.cloned());
    merged.listed.retain(|key| !confirmed.skipped.contains(key));

    while merged.listed.len() > LISTED_MAX {
        merged.listed.pop_last();
    }
    merged
}

fn mark_away(known: &FollowerRecord, away_for: Duration) -> FollowerRecord {
    // A new leader restarts the timer, but does not wait again for an overdue follower.
    let is_overdue = known.presence == FollowerPresence::Overdue || away_for >= FOLLOWER_GRACE;
    let presence = if is_overdue {
        FollowerPresence::Overdue
    } else {
        FollowerPresence::Awaited
    };

    FollowerRecord {
        presence,
        ..known.clone()
    }
}
