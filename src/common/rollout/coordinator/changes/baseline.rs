//! Maintains each rollout's baseline: the keys and hook files that last succeeded on all hosts. A
//! failure can be blamed only on changes made after the baseline.

use oxetcd_fleet::rollout::state::{FleetState, Participant, Rollout, RolloutState, Watch};
use oxetcd_fleet::rollout::{Group, View};

use super::hooks::{FleetHooks, has_working_files};
use crate::coordinator::completion::is_expected;
use crate::coordinator::focus::Focus;
use crate::coordinator::hook_reports::HookReports;
use crate::coordinator::listing::find_service_fault;

/// Records for each rollout the newest version of the keys that all its hosts have applied
/// successfully. Only changes after this baseline can be blamed for a failure.
pub(super) fn advance(state: &mut FleetState, reports: &HookReports, focus: Focus<'_>) {
    let before = state.clone();
    let fleet = FleetHooks::new(&before, reports);

    for (group, rollout) in focus.list_rollouts(&before) {
        let Some(view) = find_succeeded(fleet, group, rollout) else {
            continue;
        };
        if view.index > rollout.succeeded_index() {
            state.rollouts[group].succeeded = Some(view.clone());
        }

        let has_new_file =
            |participant: &Participant| participant.succeeded_file != participant.installed.file;
        if rollout.state == RolloutState::Idle && rollout.participants.values().any(has_new_file) {
            state.rollouts[group]
                .participants
                .update_all(|participant| {
                    participant
                        .succeeded_file
                        .clone_from(&participant.installed.file);
                });
        }
    }
}

/// Returns the newest version of the keys that succeeded on all hosts, or `None` while a host is
/// failing or its health is uncertain.
fn find_succeeded<'a>(
    fleet: FleetHooks<'_>,
    group: &Group,
    rollout: &'a Rollout,
) -> Option<&'a View> {
    if rollout.active_halt().is_some() {
        return None;
    }

    let has_open_change = || {
        let mut open = fleet.state.list_changes_in_progress();
        open.any(|(_, change)| change.covers(group))
    };

    let mut passed = Vec::new();
    for (host, participant) in &rollout.participants {
        let was_down = matches!(
            participant.watch(),
            Some(Watch::Down {
                was_working: false,
                ..
            })
        );
        let hook = fleet.find(group, host);
        let has_missed_rollout = hook.is_unheard()
            && rollout.known_good.first().is_some_and(|good| {
                hook.applied_index() < good.index && !participant.has_passed_with(good)
            });

        // Skip a hook that cannot run. While a change is in progress, wait for the hook instead: it
        // might only be restarting, and could still apply the change.
        let is_unable = hook.find_inability(participant, 0).is_some() && !has_open_change();
        let fault = find_service_fault(fleet.state, host, participant);

        if fault.as_ref().is_some_and(|fault| !fault.is_final) {
            return None;
        }
        // Skip hosts whose faults are unrelated to the change. Otherwise one broken host would keep
        // every version from counting as successful.
        if was_down
            || is_unable
            || has_missed_rollout
            || !is_expected(fleet.state, host, participant)
        {
            continue;
        }
        if fault.is_some() || !has_working_files(participant) {
            return None;
        }
        passed.push(participant.installed.passed.as_ref()?);
    }

    // If all hosts have succeeded with the same values, their versions are equivalent, so use the
    // newest.
    let newest = passed.iter().max_by_key(|view| view.index)?;
    if passed.iter().all(|view| view.has_values_of(newest)) {
        return Some(newest);
    }
    // Otherwise use the oldest version, which every host has reached.
    passed.into_iter().min_by_key(|view| view.index)
}
