//! Records two facts about each change in progress, because later host reports no longer show them:
//!
//! - which hooks were already failing before the change;
//! - whether a hook tried the change's values before a later change overwrote them.

use std::borrow::Cow;
use std::collections::BTreeMap;

use oxetcd_fleet::rollout::Phase;
use oxetcd_fleet::rollout::state::{
    ChangeRecord, CoveredHooks, Participant, ParticipantState, TrialState, Watch,
};

use super::hooks::{FleetHooks, KnownHook};
use crate::coordinator::focus::Focus;
use crate::coordinator::rules::Rule;

/// Records in `change` whether the affected hooks have tried the new values, and which hooks were
/// already failing before the change.
pub(super) fn observe(change: &mut Cow<'_, ChangeRecord>, fleet: FleetHooks<'_>, focus: Focus<'_>) {
    let positions = match focus {
        Focus::All => 0..change.covered.len(),
        Focus::Only(group) => match change
            .covered
            .binary_search_by(|hooks| hooks.group.cmp(group))
        {
            Ok(position) => position..position + 1,
            Err(_) => return,
        },
    };

    for position in positions {
        let before = &change.covered[position];
        let trial = advance_trial(change, before, fleet);
        let earlier_failures = list_earlier_failures(change, before, fleet);
        if trial != before.trial || earlier_failures != before.earlier_failures {
            let covered = &mut change.to_mut().covered[position];
            covered.trial = trial;
            covered.earlier_failures = earlier_failures;
        }
    }
}

/// Returns the present value of [`CoveredHooks::earlier_failures`].
fn list_earlier_failures(
    change: &ChangeRecord,
    covered: &CoveredHooks,
    fleet: FleetHooks<'_>,
) -> BTreeMap<String, u64> {
    let mut failures = covered.earlier_failures.clone();

    for host in &covered.hosts {
        let hook = fleet.find(&covered.group, host);
        let noted = failures.get(host).copied();

        if let Some(index) = find_earlier_failure(&hook, change.since) {
            failures.insert(host.clone(), index.max(noted.unwrap_or(0)));
        } else if noted.is_some_and(|index| has_recovered(&hook, index)) {
            failures.remove(host);
        }
    }
    failures
}

/// Looks for a failure that predates a change. `since` is the store index just before that change.
///
/// Returns the highest index, up to `since`, at which applying the keys failed. Counts both the
/// failures of `hook` itself and the failure that halted its rollout.
fn find_earlier_failure(hook: &KnownHook<'_>, since: u64) -> Option<u64> {
    let mut indices = Vec::new();

    if let Some(failure) = hook.result().failure {
        indices.extend([failure.first_index, failure.index]);
    }
    indices.extend(hook.halt().map(|halt| halt.view.index));
    indices.into_iter().filter(|index| *index <= since).max()
}

/// Returns whether the hook has succeeded since it failed to apply the keys at `failed_index`.
fn has_recovered(hook: &KnownHook<'_>, failed_index: u64) -> bool {
    let result = hook.result();

    if let Some((rollout, participant)) = hook.registered {
        // A success with later keys counts even if the host has gone on to the next change.
        let has_later_success = result.applied > failed_index && Rule::NewerResult.applies();
        let has_passed =
            has_later_success || participant.attempt.state == ParticipantState::Applied;
        return has_passed && rollout.succeeded_index() >= failed_index;
    }

    let fails_anew = result
        .failure
        .is_none_or(|failure| failure.first_index > result.applied);
    result.applied > failed_index && fails_anew
}

fn advance_trial(
    change: &ChangeRecord,
    covered: &CoveredHooks,
    fleet: FleetHooks<'_>,
) -> TrialState {
    let hooks = || {
        covered
            .hosts
            .iter()
            .map(|host| fleet.find(&covered.group, host))
    };

    if hooks().any(|hook| has_lost_service(change, &hook)) {
        return TrialState::Abandoned;
    }
    match &covered.trial {
        TrialState::Passed => TrialState::Passed,
        TrialState::Running { host } => follow_turn(change, &fleet.find(&covered.group, host)),

        // A trial matters only to a change that is replaced. Each update rewrites the record of all
        // hooks, so a trial that goes well is recorded only then.
        TrialState::Untried
            if change.replacement.is_none() && !hooks().any(|hook| has_given_up(change, &hook)) =>
        {
            TrialState::Untried
        }
        TrialState::Untried if hooks().any(|hook| has_passed_turn(change, &hook)) => {
            TrialState::Passed
        }
        TrialState::Untried if hooks().any(|hook| has_given_up(change, &hook)) => {
            TrialState::Abandoned
        }

        TrialState::Untried | TrialState::Abandoned => {
            let without_rollout =
                || hooks().filter(|hook| hook.registered.is_none() && hook.reported.is_some());
            let mut turns = hooks().map(|hook| follow_turn(change, &hook));

            if let Some(running) = turns.find(|trial| matches!(trial, TrialState::Running { .. })) {
                running
            } else if without_rollout().any(|hook| change.has_values_at(hook.applied_index())) {
                TrialState::Passed
            } else if without_rollout()
                .filter_map(|hook| hook.abandoned_index())
                .any(|index| change.has_values_at(index))
            {
                TrialState::Abandoned
            } else {
                covered.trial.clone()
            }
        }
    }
}

/// Returns whether the hook has passed a turn with the values of `change`.
fn has_passed_turn(change: &ChangeRecord, hook: &KnownHook<'_>) -> bool {
    let has_had_turn = |participant: &Participant| {
        participant
            .installed
            .find_turn_after(change.since)
            .is_some()
    };
    change.has_values_at(hook.applied_index()) && hook.participant().is_none_or(has_had_turn)
}

/// Returns whether the hook has tried the values of `change`, and has failed or dropped that attempt.
fn has_given_up(change: &ChangeRecord, hook: &KnownHook<'_>) -> bool {
    let index = match hook.participant() {
        Some(participant) => participant
            .failure()
            .map(|_| participant.attempt.view.index),
        None => hook.abandoned_index(),
    };
    index.is_some_and(|index| change.has_values_at(index))
}

/// Returns how far the hook has got in applying `change`, judging by the hook's rollout phase.
fn follow_turn(change: &ChangeRecord, hook: &KnownHook<'_>) -> TrialState {
    let Some((_, participant)) = hook.registered else {
        return TrialState::Untried;
    };
    let phase = participant.phase();

    if phase == Phase::Applied {
        TrialState::Passed
    } else if phase == Phase::Changing && change.has_values_at(participant.attempt.view.index) {
        TrialState::Running {
            host: hook.host.to_owned(),
        }
    } else {
        TrialState::Abandoned
    }
}

/// Returns whether a service went down on the hook's host after the host had successfully applied `change`.
fn has_lost_service(change: &ChangeRecord, hook: &KnownHook<'_>) -> bool {
    hook.registered.is_some_and(|(_, participant)| {
        let has_stayed_down =
            matches!(participant.watch(), Some(Watch::Down { was_working, .. }) if *was_working);
        let has_lost = participant.has_own_loss() || has_stayed_down;
        has_lost && change.has_values_at(hook.applied_index())
    })
}
