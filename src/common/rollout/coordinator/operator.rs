//! Carries out the operator commands that resume a halted rollout or unblock waiting hosts.
//!
//! The `seen` parameter is the revision of the rollout records that the operator last read. It
//! keeps a command from acting on newer state. For example, `resume` does not end a halt that the
//! operator has not seen yet.

use oxetcd_fleet::rollout::instances::names_host;
use oxetcd_fleet::rollout::state::{
    FleetState, FollowerPresence, Health, Participant, ParticipantState, Priority, Redundancy,
};
use oxetcd_fleet::rollout::{Cause, Group, Phase, Refusal};

use super::lost_turns;
use super::observations::Evidence;
use super::queue::{Answer, Queue};
use super::steps::unregister;

/// Resumes a halted rollout. Also allows a retry on each host that was skipped after a failure.
///
/// `seen` is the revision of the rollout records that the operator last read. A halt or host record
/// that is newer than `seen` is left unchanged.
pub(super) fn resume(state: &mut FleetState, group: &Group, seen: u64) -> Result<(), Refusal> {
    let rollout = state.rollouts.get_mut(group).ok_or(Refusal::Unknown)?;

    if rollout
        .active_halt()
        .is_some_and(|halt| halt.revision <= seen)
    {
        rollout.set_backoff(None);
        rollout.end_halt();
    }
    rollout.participants.update_all(|participant| {
        if participant.revision <= seen {
            participant.allow_retry();
        }
    });
    Ok(())
}

/// Carries out an operator's command to let the fleet continue without `host`:
///
/// - Revokes the host's turn in the rollout given by `only`, or in all rollouts if that is `None`.
/// - Cancels the host's queued reboot.
/// - Stops waiting for the host and its missing service instances to come back.
/// - Forgets its followers that are stopped or silent.
///
/// `seen` is the revision of the rollout records that the operator last read. A turn that was
/// granted after `seen` is not revoked.
pub(super) fn release(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    host: &str,
    only: Option<&Group>,
    seen: u64,
) {
    let is_changing = |(_, hook): (_, &Participant)| hook.has_open_attempt();
    if state.is_silent(host) && state.hooks_of(host).any(is_changing) {
        lost_turns::note_loss(state, evidence, host);
    }

    let revision = state.next_revision();
    state.update_hooks(host, only, |participant| {
        if find_start_of_delay(participant).is_some_and(|start| start <= seen) {
            participant.release();
            participant.revision = revision;
        }
    });

    let has_other_turn = state.has_turn(host);
    let is_at_work = !state.is_silent(host)
        && state.hooks_of(host).any(|(_, participant)| {
            participant.phase() == Phase::Changing || participant.is_broken()
        });

    state.update_host(host, |record| {
        record.reboot = None;
        record
            .followers
            .retain(|_, follower| follower.presence == FollowerPresence::Running);
        if let Some(absence) = &mut record.absence {
            if absence.revision > seen {
                return;
            }
            absence.is_released = true;
        }

        for instance in record.instances.values_mut() {
            // Keep tracking a service's only instance while `host` applies a change or recovers
            // from one. `host` might be waiting for the service to fail over, and failover is not
            // detected for an instance that is marked `Released`.
            let may_be_taken_over =
                is_at_work && instance.redundancy == Redundancy::Alone && !instance.had_peer;
            let is_missing = instance.health.is_remembered() && !instance.health.is_announced();
            // Release a missing instance, so that other hosts stop waiting for it.
            if is_missing && !may_be_taken_over && !has_other_turn {
                instance.health = Health::Released;
            }
        }
    });
}

/// Removes the records of a host.
///
/// A turn of the host counts as lost, and a halt that the host has caused stays in effect.
pub(super) fn forget(state: &mut FleetState, evidence: &Evidence<'_>, host: &str) {
    let groups: Vec<Group> = state
        .hooks_of(host)
        .map(|(group, _)| group.clone())
        .collect();
    for group in groups {
        lost_turns::end_turn(state, evidence, (host, &group), "was forgotten");
        unregister(state, &group, host);
    }

    let Some(record) = state.hosts.remove(host) else {
        return;
    };

    // A key without a known owner counts as a healthy instance. So keep a dead host's own keys on
    // record until they expire. A key without its name, such as a primary's, may pass to another host.
    for (key, mut instance) in record.instances.clone() {
        let is_own_key = key.split('/').any(|segment| names_host(segment, host));
        // A host may have died too recently to be silent. If it is alive, its next report restores the instance.
        let may_be_dead = record.is_silent || instance.is_reported;
        if may_be_dead && is_own_key && evidence.is_announced(&key) {
            instance.health = Health::Released;
            // Without this flag, the key alone would pass for a sign of health.
            instance.is_reported = true;
            state.update_host(host, |remains| {
                remains.is_silent = record.is_silent;
                remains.instances.insert(key, instance);
            });
        }
    }

    if state.hosts.get(host) != Some(&record) {
        state.drained = state.next_revision();
    }
}

/// Exempts a host's pending change or reboot from a pause and from the health-based safety checks. Halts and `at-once` still apply.
pub(super) fn override_wait(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    host: &str,
    only: Option<&Group>,
) -> Result<Answer, Refusal> {
    let warning =
        Queue::new(state, &|directory| evidence.list_keys(directory)).find_harm(host, only);

    let mut is_waiting = false;
    state.update_hooks(host, only, |participant| {
        let is_unable = matches!(participant.attempt.state, ParticipantState::Unable { .. });
        if let Some(wanted) = participant
            .wanted()
            .or(is_unable.then_some(&participant.attempt.view))
        {
            participant.overridden = Some(wanted.clone());
            is_waiting = true;
        }
    });
    state.update_host(host, |record| {
        if let (Some(reboot), None) = (&mut record.reboot, only) {
            reboot.is_overridden = true;
            is_waiting = true;
        }

        // Also override a reboot that is already granted, because it may be waiting for load balancers to drop the host.
        if let (Some(absence), None) = (&mut record.absence, only)
            && record.drains.contains_key(&Cause::Reboot)
        {
            absence.is_overridden = true;
            is_waiting = true;
        }
    });

    if !is_waiting {
        return Err(Refusal::NotWaiting(host.to_owned()));
    }
    Ok(Answer {
        blocker: warning,
        ..Answer::accepted()
    })
}

/// Returns the revision since which `participant` may have been blocking other hosts, or `None` if
/// it blocks none.
fn find_start_of_delay(participant: &Participant) -> Option<u64> {
    if let Some(turn) = participant.turn() {
        return Some(turn.revision);
    }

    let delays_others = match participant.priority {
        Priority::CatchingUp | Priority::Canary => true,
        Priority::Normal | Priority::Skipped => {
            participant.is_broken() || participant.request.is_some()
        }
        Priority::Released => false,
    };
    delays_others.then_some(participant.revision)
}
