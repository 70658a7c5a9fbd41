//! Ends the turn of a host that is gone: one that has powered off, has stayed silent for the time
//! limits of its hook, or is forgotten.
//!
//! The change may be the reason why the host is gone. So the rollout halts, unless another host has
//! passed the change and no other turn was lost with it. In either case, no voter takes a turn until
//! all voters are live.

use std::collections::BTreeSet;
use std::time::Duration;

use oxetcd_fleet::rollout::state::{FleetState, Halt, Participant, Rollout};
use oxetcd_fleet::rollout::{Group, View};

use super::backoff;
use super::observations::Evidence;
use super::rules::Rule;
use super::timers::{Timer, Timers};

/// The time limit of a hook that states none: the defaults of `timeout` and `verify-timeout`.
const DEFAULT_LIMIT: Duration = Duration::from_secs(330);

/// Ends the turns of the hosts that have powered off, or have been silent for too long.
pub(super) fn observe(state: &mut FleetState, evidence: &Evidence<'_>, timers: &mut Timers) {
    note_voters(state, evidence);

    let before = state.clone();
    for (host, _) in before.hosts.iter().filter(|(_, record)| record.is_silent) {
        let report = evidence.observed.hosts.get(host);
        let powered_off_at = report
            .filter(|report| report.has_powered_off)
            .map(|report| (evidence.observed.unix_time).saturating_sub(report.age.as_secs()));

        for (group, participant) in before.hooks_of(host).filter(|(_, hook)| hook.has_turn()) {
            let limit = participant.hook.limit_seconds;
            let limit = limit.map_or(DEFAULT_LIMIT, Duration::from_secs);

            // After the next boot, a request for a turn can arrive before the host's first report.
            if powered_off_at >= Some(participant.attempt.began.at) {
                end_turn(state, evidence, (host, group), "powered off");
            } else if timers.elapsed(Timer::SilentTurn(group.clone(), host.clone())) >= limit {
                end_turn(state, evidence, (host, group), "fell silent");
            }
        }
    }
}

/// Ends the turn of `host`, if it has one, and halts the rollout if the change may be to blame.
/// `event` says what has happened to the host.
pub(super) fn end_turn(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    (host, group): (&str, &Group),
    event: &str,
) {
    let revision = state.next_revision();
    let Some(rollout) = state.rollouts.get_mut(group) else {
        return;
    };
    let holder = rollout.participants.get(host);
    let Some(mut holder) = holder.filter(|holder| holder.has_turn()).cloned() else {
        return;
    };

    // A failure has been judged already, and a turn that is only assumed says nothing about a change.
    if holder.has_open_attempt() {
        if may_be_cause(rollout, &holder) && Rule::LostTurnHalts.applies() {
            let observed = evidence.observed;
            let reason = format!("the host {event} during its turn");
            let mut halt = Halt {
                revision,
                ..rollout.describe_halt(host, &holder.attempt.view, &reason, observed.unix_time)
            };
            // The halt of a first run ends at any other host's success, which cannot explain a loss.
            halt.hook.is_new = false;

            let backoff = backoff::count_loss(group, rollout, &holder, &halt, observed.history);
            halt.backoff = Some(backoff);
            rollout.begin_halt(halt);
        }
        rollout.lost_turn = Some(holder.attempt.view.clone());
    }

    // The new revision outdates the requests of that turn, so a host that returns needs another.
    let is_assumed = holder.is_unconfirmed();
    holder.release();
    holder.revision = revision;
    rollout.participants.insert(host.to_owned(), holder);

    if !is_assumed {
        note_loss(state, evidence, host);
    }
}

/// Makes the voters wait if one of them is missing, now that `host` has left its turn without a result.
pub(super) fn note_loss(state: &mut FleetState, evidence: &Evidence<'_>, host: &str) {
    let former = state.voters.contains(host).then_some(host);
    state.missing_voter = find_missing_voter(evidence, former);
}

/// Returns whether the change that `holder` was applying must be blamed for the loss of that host.
fn may_be_cause(rollout: &Rollout, holder: &Participant) -> bool {
    let view = &holder.attempt.view;
    let earlier = rollout.lost_turn.as_ref();
    !has_spared_a_host(rollout, holder, view)
        || earlier.is_some_and(|earlier| earlier.has_values_of(view))
}

/// Returns whether some host has survived all that `participant` would change by applying `view`.
pub(super) fn has_spared_a_host(rollout: &Rollout, participant: &Participant, view: &View) -> bool {
    let changes_only_keys = !participant.is_edit(view) && participant.owed_restart().is_none();
    let is_proven =
        rollout.is_known_good(view) || !view.has_replacement() && rollout.is_proven(view);
    rollout.has_tried(participant, view) || changes_only_keys && is_proven
}

/// Records which hosts are voters and whether one is silent, and ends their wait once all of them are live.
pub(super) fn note_voters(state: &mut FleetState, evidence: &Evidence<'_>) {
    // Leave unused records as they are, which keeps them out of snapshots.
    if !state.rollouts.is_empty() {
        // A member is removed before it is forgotten, and its turn is still that of a voter.
        let holders = state
            .voters
            .iter()
            .filter(|voter| !evidence.observed.voters.contains(voter) && state.has_turn(voter));
        state.voters = BTreeSet::from_iter(evidence.observed.voters.iter().chain(holders).cloned());
        state.silent_voter = find_missing_voter(evidence, None);
        state.live_worker = match state.silent_voter {
            Some(_) => find_live_worker(evidence),
            None => None,
        };
    }

    if let Some(missing) = state.missing_voter.take() {
        let has_open_loss = state
            .rollouts
            .values()
            .any(|rollout| rollout.lost_turn.is_some());
        state.missing_voter =
            find_missing_voter(evidence, has_open_loss.then_some(missing.as_str()));
    }
}

fn find_live_worker(evidence: &Evidence<'_>) -> Option<String> {
    let observed = evidence.observed;
    let mut hosts = observed.hosts.keys();
    let worker = hosts.find(|host| !observed.voters.contains(host) && !observed.is_missing(host));
    worker.cloned()
}

/// Returns a voter that is not live. The `former` voter counts too if its removal has left two voters,
/// because those survive no further loss either.
fn find_missing_voter(evidence: &Evidence<'_>, former: Option<&str>) -> Option<String> {
    let observed = evidence.observed;
    let mut voters = observed.voters.iter().map(String::as_str);
    let is_unreplaced = |former: &&str| {
        observed.voters.len() == 2 && observed.voters.iter().all(|voter| voter != former)
    };

    let silent = voters.find(|voter| observed.is_missing(voter));
    silent.or(former.filter(is_unreplaced)).map(str::to_owned)
}
