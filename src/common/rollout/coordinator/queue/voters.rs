//! Keeps a change that cuts its host off, or powers it off, from costing the cluster's quorum.

use oxetcd_fleet::rollout::View;
use oxetcd_fleet::rollout::state::{FleetState, Participant, Priority, Rollout};

use super::blocker::Blocker;
use super::disruption::{Disruption, Hook, Waiter, is_faulty};
use super::first;
use crate::coordinator::rules::Rule;

/// Returns a blocker if `waiter` is a voter, and a lost turn may already have cost another voter.
pub(super) fn check_live(state: &FleetState, waiter: &Waiter<'_>) -> Option<Blocker> {
    let planned = &waiter.planned;
    let missing = state.missing_voter.as_ref()?;
    let begins_turn = planned.hook.is_some() && !planned.has_turn();
    let is_other_voter = state.voters.contains(planned.host) && planned.host != missing;

    (begins_turn && is_other_voter && Rule::VotersLive.applies()).then(|| Blocker::MissingVoter {
        host: missing.clone(),
    })
}

/// Returns a blocker if `waiter` must let a worker try the change first, and a worker has asked for its turn.
///
/// Unlike the wait for a worker that has yet to ask, this one has no time limit, because that worker
/// can be held up by the same outage that has taken the voter.
pub(super) fn check_worker_first(state: &FleetState, waiter: &Waiter<'_>) -> Option<Blocker> {
    let voter = find_silent_voter(state, waiter)?;
    let own = waiter.planned.hook?;
    let wanted = own.participant.wanted()?;

    let (worker, _) = Hook::list(own.group, own.rollout).find(|(host, hook)| {
        let other = hook.participant;
        let may_begin = other.wanted().is_some()
            && other.priority != Priority::Released
            && other.set_aside().is_none()
            && !state.is_drained(host)
            && !state.has_primary(host, &other.hook)
            && hook.find_prohibition(state, host).is_none();
        may_begin && can_try_first(state, own.rollout, (host, other), wanted)
    })?;
    Some(Blocker::WorkerFirst {
        host: worker.clone(),
        voter: voter.clone(),
    })
}

/// Returns the silent voter because of which `waiter`, another voter, lets a worker try its change first.
pub(super) fn find_silent_voter<'a>(
    state: &'a FleetState,
    waiter: &Waiter<'_>,
) -> Option<&'a String> {
    let silent = state.silent_voter.as_ref()?;
    let Hook {
        rollout,
        participant,
        ..
    } = waiter.planned.hook?;
    let wanted = participant.wanted()?;

    let is_unproven = !rollout.has_tried(participant, wanted) && !rollout.is_known_good(wanted);
    let is_chosen =
        first::find_chosen(state, waiter).is_some_and(|host| host == waiter.planned.host);
    let must_wait = is_unproven && !is_chosen && !waiter.is_out();
    (state.voters.contains(waiter.planned.host) && must_wait).then_some(silent)
}

/// Returns whether `host` is a worker whose turn would show if the change to `wanted` cuts a host off.
pub(super) fn can_try_first(
    state: &FleetState,
    rollout: &Rollout,
    (host, participant): (&str, &Participant),
    wanted: &View,
) -> bool {
    !state.voters.contains(host)
        && !participant.has_passed_with(wanted)
        && !is_faulty(state, rollout, host, participant)
}

/// Returns the voter among `holders` whose result the `planned` turn of another voter must await.
///
/// A change may harm only members, for example by closing the peer port. So its success on a worker
/// does not let two voters try it at once.
pub(super) fn find_canary<'a, 'q>(
    state: &FleetState,
    planned: &Disruption<'a>,
    holders: &[&'q Disruption<'a>],
) -> Option<&'q Disruption<'a>> {
    let Hook {
        rollout,
        participant,
        ..
    } = planned.hook?;
    let wanted = participant.wanted()?;
    if !state.voters.contains(planned.host) || !Rule::VoterCanary.applies() {
        return None;
    }

    let has_passed = |other: &Participant| {
        // A host whose files stay the same passes new values without a turn, which proves nothing.
        let has_had_turn = participant.has_passed_with(wanted)
            || Some(other.installed.began.index) > participant.installed.index;
        let has_edit =
            !participant.has_edited_file() || other.installed.file == participant.hook.file;
        other.has_passed_with(wanted) && has_had_turn && has_edit && other.owed_restart().is_none()
    };
    let mut others = rollout.others(planned.host);
    if others.any(|(name, other)| state.voters.contains(name) && has_passed(other)) {
        return None;
    }

    let mut holders = holders.iter().copied();
    holders.find(|holder| state.voters.contains(holder.host))
}
