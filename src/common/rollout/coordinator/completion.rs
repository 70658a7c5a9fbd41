//! Detection of when a rollout has finished, and when a host is back in service after a drain or reboot.

use std::time::Duration;

use oxetcd_fleet::rollout::state::{
    ChangeRecord, FleetState, Halt, Health, HostRecord, Participant, ParticipantState, Priority,
    Rollout, RolloutState, Watch,
};
use oxetcd_fleet::rollout::{Cause, Group, View};

use super::focus::Focus;
use super::observations::Evidence;
use super::timers::{Timer, Timers};
use super::watch::find_doubt;

/// The time that a rollout with no running or queued turns waits for the remaining hosts to request
/// a turn. The rollout then ends without those hosts, so that a stopped hook cannot keep it open
/// forever.
const QUIET_LIMIT: Duration = Duration::from_secs(60);

/// The time that a host's services get to come back after its drain has ended. Meanwhile, the host
/// still counts towards the `at-once` limit. A service that stays down for longer is treated as an
/// ordinary failure.
const RETURN_LIMIT: Duration = Duration::from_secs(15);

/// Ends each rollout that has no work left. Also marks hosts that have returned from a drain as
/// back in service.
pub(super) fn observe(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    timers: &mut Timers,
    focus: Focus<'_>,
) {
    let before = state.clone();

    for (host, record) in &before.hosts {
        if has_returned(&before, evidence, timers, host, record) {
            state.update_host(host, |record| record.absence = None);
        }
    }

    timers.keep(|timer| matches!(timer, Timer::Quiet(group) if !focus.includes(group)));
    for (group, rollout) in focus.list_rollouts(&before) {
        if let Some(finished) = finish_rollout(&before, timers, group, rollout) {
            state.rollouts.insert(group.clone(), finished);
        }

        // Remove the command output from a halt that has ended, because the output may contain
        // secrets. Only halts that were recorded at cluster version 5 contain output.
        let has_output = rollout
            .ended_halt
            .as_ref()
            .is_some_and(|halt| !halt.output.is_empty());
        if has_output && let Some(halt) = &mut state.rollouts[group].ended_halt {
            halt.output.clear();
        }
    }
}

/// Removes each rollout whose hosts were all forgotten, unless its halt must still keep a bad value
/// from their replacements.
pub(super) fn remove_deserted(state: &mut FleetState, focus: Focus<'_>) {
    let before = state.clone();

    for (group, rollout) in focus.list_rollouts(&before) {
        let is_halted = rollout.active_halt().is_some_and(Halt::awaits_correction);
        if rollout.participants.is_empty() && !is_halted {
            state.rollouts.remove(group);
        }
    }
}

fn has_returned(
    state: &FleetState,
    evidence: &Evidence<'_>,
    timers: &mut Timers,
    host: &str,
    record: &HostRecord,
) -> bool {
    let Some(absence) = &record.absence else {
        return false;
    };

    let is_rebooting =
        absence.cause == Cause::Reboot && (evidence.observed.holds_reboot_lock)(host);
    let is_catching_up = !record.is_silent
        && state.hooks_of(host).any(|(_, participant)| {
            participant.priority == Priority::CatchingUp && !participant.is_stopped
        });
    if !record.drains.is_empty() || is_rebooting || is_catching_up {
        return false;
    }

    let is_back = record.instances.values().all(|instance| {
        matches!(instance.health, Health::Healthy | Health::Stopped)
            || !instance.health.is_remembered()
    });
    absence.is_released
        || is_back
        || timers.elapsed(Timer::Returning(host.to_owned())) >= RETURN_LIMIT
}

/// Marks `rollout` as finished once no host has work left, and records the values that its hosts
/// run as known to be good. Returns the updated rollout, or `None` if nothing has changed.
fn finish_rollout(
    state: &FleetState,
    timers: &mut Timers,
    group: &Group,
    rollout: &Rollout,
) -> Option<Rollout> {
    let is_in_progress = rollout.participants.iter().any(|(host, participant)| {
        let has_work = participant.has_turn() || participant.wanted().is_some();
        let is_undecided = participant.watch() == Some(&Watch::Returning)
            || find_doubt(state, host, participant).is_some();
        has_work && is_expected(state, host, participant)
            || is_undecided
            || owes_attempt(state, group, host, participant)
    });
    if is_in_progress || rollout.active_halt().is_some() {
        return None;
    }

    let common = find_common_values(state, rollout);
    // A restart changes no values, so common values do not show that all hosts have had their turn.
    let awaits_restart = rollout.participants.iter().any(|(host, participant)| {
        participant.owed_restart().is_some() && is_expected(state, host, participant)
    });
    let is_complete = common.is_some() && !awaits_restart;
    let ends = rollout.state != RolloutState::Idle
        && (is_complete || timers.elapsed(Timer::Quiet(group.clone())) >= QUIET_LIMIT);
    let proven = if ends {
        common.or_else(|| find_rolled_values(rollout))
    } else {
        common
    };
    let newly_proven = proven.filter(|view| {
        rollout
            .known_good
            .first()
            .is_none_or(|good| !good.has_values_of(view))
    });
    if !ends && newly_proven.is_none() {
        return None;
    }

    let mut finished = rollout.clone();
    finished.finish();
    if let Some(view) = newly_proven {
        finished.remember_good_values(view);
    }
    Some(finished)
}

/// Returns whether a host that was set aside or released has yet to try an open change.
/// The updated hosts stay under observation meanwhile, because the change can still spread.
fn owes_attempt(state: &FleetState, group: &Group, host: &str, participant: &Participant) -> bool {
    let is_away = state.is_silent(host) || state.has_drain(host, Cause::Operator);
    let is_released_waiter = participant.priority == Priority::Released
        && participant.attempt.state == ParticipantState::Waiting;
    let tried_index = if is_released_waiter {
        participant.installed.index.unwrap_or(0)
    } else {
        participant.attempt.view.index
    };
    let is_untried = |change: &ChangeRecord| change.covers(group) && tried_index <= change.since;

    (participant.set_aside().is_some() || is_released_waiter)
        && !is_away
        && state
            .list_changes_in_progress()
            .any(|(_, change)| is_untried(change))
}

/// Returns whether the rollout must wait for `host` before it can complete. Returns false if the
/// host is dead or faulty, or if an operator has drained it or released it from the rollout.
pub(super) fn is_expected(state: &FleetState, host: &str, participant: &Participant) -> bool {
    let is_left_out =
        state.has_drain(host, Cause::Operator) || participant.priority == Priority::Released;
    let is_dead =
        state.is_silent(host) && !participant.has_turn() && !state.has_drain(host, Cause::Reboot);
    let is_about_to_retry = !participant.is_broken()
        && participant.wanted().is_some()
        && participant
            .failure()
            .is_some_and(|failure| failure.may_retry);
    let is_faulty = participant.set_aside().is_some() && !is_about_to_retry
        || participant.hook.is_new && participant.failure().is_some();
    !is_left_out && !is_dead && !is_faulty
}

/// Returns the version of the keys that all hosts have applied successfully, if there is one.
/// Ignores hosts that the rollout does not wait for.
fn find_common_values<'a>(state: &FleetState, rollout: &'a Rollout) -> Option<&'a View> {
    let expected = || {
        rollout
            .participants
            .iter()
            .filter(|(host, participant)| is_expected(state, host, participant))
            .map(|(_, participant)| participant)
    };
    // Require at least one host with no service down, as evidence that the version works.
    let working =
        expected().find(|participant| !matches!(participant.watch(), Some(Watch::Down { .. })))?;
    let view = working.installed.passed.as_ref()?;

    let is_common = expected().all(|participant| {
        participant.attempt.state == ParticipantState::Applied && participant.has_passed_with(view)
    });
    is_common.then_some(view)
}

/// Returns the version of the keys that is being rolled out. Returns `None` unless the rollout is
/// running and has got past its first host (the canary).
fn find_rolled_values(rollout: &Rollout) -> Option<&View> {
    if let RolloutState::Rolling { passed, .. } = &rollout.state {
        Some(passed)
    } else {
        None
    }
}
