//! Keeps a rollout from acting on outdated results of the check `primary`.
//!
//! A report shows a switchover only after the next check. So when a host joins the queue, and when a
//! turn ends, the rollout *doubts* its primary until every host has had the time to check again.
//! `queue::primary` then orders the hosts by those results.

use std::time::Duration;

use oxetcd_fleet::rollout::state::{FleetState, Participant, ParticipantState, Priority, Rollout};
use oxetcd_fleet::rollout::{Group, View};

use super::observations::Evidence;
use super::queue::will_ask;
use super::redundancy::REPORT_DELAY;
use super::rules::Rule;
use super::timers::{Timer, Timers};

/// Doubts the primary if `host` is about to join the queue for `wanted`. The wait also lets the other
/// hosts see the change, and ask for their turns.
pub(super) fn note_request(state: &mut FleetState, host: &str, group: &Group, wanted: &View) {
    let Some(participant) = state.participant(host, group) else {
        return;
    };

    // Ignore retries, or a host that fails again and again would keep the others waiting.
    let attempt = &participant.attempt;
    let has_failed =
        participant.failure().is_some() || matches!(attempt.state, ParticipantState::Unable { .. });
    let is_retry = has_failed && attempt.view.is_like(wanted);

    // The last host of a change waits without a doubt, so it joins anew if it asks for other files. Its further
    // requests must not prolong that doubt.
    let rollout = &state.rollouts[group];
    let is_last = || rollout.primary_doubted_at.is_none() && !has_rivals(rollout);
    let joins_queue = participant
        .wanted()
        .is_none_or(|earlier| earlier.content != wanted.content && is_last());
    if !is_retry && joins_queue && !participant.has_turn() {
        doubt(state, group);
    }
}

/// Raises and ends the doubts. `before` is the state before the present decision.
pub(super) fn observe(
    state: &mut FleetState,
    before: &FleetState,
    evidence: &Evidence<'_>,
    timers: &mut Timers,
) {
    let has_check = state
        .list_instances()
        .any(|(.., instance)| instance.is_primary.is_some());

    for (group, rollout) in &state.rollouts.clone() {
        let was_doubted = rollout.primary_doubted_at.is_some();
        if !has_check && !was_doubted {
            continue;
        }

        let has_new_result = has_rivals(rollout) && has_ended_turn(before, group, rollout);
        // A single slow check must not release the primary. A flapping one must not prolong a doubt.
        let has_new_doubt =
            has_new_result || !was_doubted && has_lost_primary(state, before, rollout);
        if has_new_doubt {
            doubt(state, group);
        }

        if (was_doubted || has_new_doubt)
            && let Some(revision) = state.rollouts[group].primary_doubted_at
            && evidence.has_fresh_reports
            && timers.elapsed(Timer::PrimaryDoubted(group.clone(), revision))
                >= find_proof_time(evidence, rollout)
        {
            state.rollouts[group].primary_doubted_at = None;
        }
        end_catching_up(state, rollout);
    }
}

fn doubt(state: &mut FleetState, group: &Group) {
    let participants = &state.rollouts[group].participants;
    let has_check = participants.iter().any(|(host, participant)| {
        let mut instances = state.affected_instances(host, &participant.hook);
        instances.any(|(_, instance)| instance.is_primary.is_some())
    });

    if has_check && participants.len() > 1 && Rule::CurrentPrimary.applies() {
        state.rollouts[group].primary_doubted_at = Some(state.next_revision());
    }
}

/// Returns whether a host waits while another needs a turn too. The last host goes next whatever its role.
fn has_rivals(rollout: &Rollout) -> bool {
    rollout.participants.iter().any(|(host, participant)| {
        participant.wanted().is_some_and(|wanted| {
            let mut others = rollout.others(host);
            others.any(|(_, other)| other.wanted().is_some() || will_ask(other, wanted))
        })
    })
}

/// Returns whether a waiting host has had the primary in the state `before`, and no longer has it.
fn has_lost_primary(state: &FleetState, before: &FleetState, rollout: &Rollout) -> bool {
    rollout.participants.iter().any(|(host, participant)| {
        participant.wanted().is_some()
            && before.has_primary(host, &participant.hook)
            && !state.has_primary(host, &participant.hook)
    })
}

/// Returns whether a turn in `rollout` has reached a result since the state `before`.
fn has_ended_turn(before: &FleetState, group: &Group, rollout: &Rollout) -> bool {
    rollout.participants.iter().any(|(host, participant)| {
        let has_result = participant.attempt.state == ParticipantState::Applied
            || participant.failure().is_some();
        let earlier = before.participant(host, group);
        earlier.is_some_and(Participant::is_changing)
            && !participant.is_changing()
            && has_result
            && !participant.keeps_failing()
    })
}

/// Returns the time after which the report of every host in `rollout` has a new result.
fn find_proof_time(evidence: &Evidence<'_>, rollout: &Rollout) -> Duration {
    let mut longest = Duration::ZERO;

    for (host, participant) in &rollout.participants {
        let report = evidence.observed.hosts.get(host);
        let Some(report) = report.filter(|report| !report.is_silent()) else {
            continue;
        };

        for service in &report.services {
            if let Some(check) = service.primary
                && participant
                    .hook
                    .names(&service.key, service.unit.as_deref())
            {
                let period = Duration::from_millis(check.period_ms);
                longest = longest.max(period + REPORT_DELAY + report.age);
            }
        }
    }
    longest
}

/// Takes the precedence from a waiting primary that has returned from a drain. Until it has caught up,
/// its host would count as out of service, and so block the hosts for which it waits.
fn end_catching_up(state: &mut FleetState, rollout: &Rollout) {
    for (host, participant) in &rollout.participants {
        let is_waiting = participant.wanted().is_some() && !state.is_drained(host);
        if !is_waiting || !state.has_primary(host, &participant.hook) {
            continue;
        }

        // Include the host's other hooks, because they may come after this one.
        state.update_hooks(host, None, |hook| {
            if hook.priority == Priority::CatchingUp {
                hook.stop_going_first();
            }
        });
    }
}
