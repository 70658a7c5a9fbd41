//! Decides which turns of one rollout may run side by side.

use oxetcd_fleet::rollout::state::{FleetState, Participant};
use oxetcd_fleet::rollout::{Obstacle, TurnStage};

use super::blocker::Blocker;
use super::disruption::{Disruption, Hook, Waiter};
use super::safety::Safety;
use super::voters;
use crate::coordinator::rules::Rule;

impl<'a> Safety<'a> {
    /// Returns a blocker if `waiter` must wait for another host's turn in the same rollout.
    pub(super) fn check_turns(
        &self,
        waiter: &Waiter<'a>,
        others: &[Disruption<'a>],
    ) -> Option<Blocker> {
        let planned = &waiter.planned;
        let hook = planned.hook?;

        // If the requester's services are already down, count only hosts that are running a command or
        // a rollback. The others could be waiting for those services to recover, so waiting for them
        // could deadlock.
        let holders = Vec::from_iter(
            others
                .iter()
                .filter(|other| other.is_in_rollout_of(planned) && other.holds_turn())
                .filter(|other| other.is_running() || !planned.was_down),
        );

        // Keep even a host with a turn from waiting for the lock, because it would stay withdrawn.
        if hook.participant.hook.has_before_start()
            && let Some(holder) = holders.iter().find(|other| self.has_stalled_lock(other))
        {
            return Some(to_busy(holder));
        }
        if planned.has_turn() {
            return None;
        }

        let mut rivals = holders.iter().filter(|other| !other.runs_beside(planned));
        if let Some(last) = rivals.nth(waiter.at_once.saturating_sub(1)) {
            return Some(to_busy(last));
        }

        if let Some(canary) = find_canary(planned, hook, &holders)
            && Rule::SingleCanary.applies()
        {
            return Some(Blocker::Canary {
                host: canary.to_owned(),
            });
        }
        voters::find_canary(self.state, planned, &holders).map(to_busy)
    }

    fn has_stalled_lock(&self, turn: &Disruption<'a>) -> bool {
        turn.hook.is_some_and(|Hook { participant, .. }| {
            participant.has_start_lock() && is_stalled(self.state, turn.host, participant)
        })
    }
}

/// Returns whether a turn on `host` cannot be expected to end soon, because its hook or its host is away.
pub(in crate::coordinator) fn is_stalled(
    state: &FleetState,
    host: &str,
    participant: &Participant,
) -> bool {
    participant.is_stopped || state.is_silent(host)
}

/// Returns the host among `holders` whose result the `planned` turn must await.
fn find_canary<'a>(
    planned: &Disruption<'a>,
    hook: Hook<'a>,
    holders: &[&Disruption<'a>],
) -> Option<&'a str> {
    let Hook {
        rollout,
        participant,
        ..
    } = hook;
    let wanted = participant.wanted()?;
    let is_starting = |turn: &Disruption<'_>| {
        turn.participant().and_then(Participant::stage) != Some(TurnStage::Started)
    };

    // A down host has no service to lose, so it awaits only the steps that can damage shared data.
    if planned.is_repair {
        if rollout.has_started(participant, wanted) {
            return None;
        }
        return Some(holders.iter().find(|other| is_starting(other))?.host);
    }

    let can_damage = participant.hook.must_prepare || participant.hook.has_before_start();
    if planned.was_down && !can_damage {
        return None;
    }

    let is_untried = !rollout.has_tried(participant, wanted);
    let has_same_files = |other: &Participant| other.attempt.view.is_like(wanted);
    let canary = holders.iter().find(|other| {
        if other.runs_beside(planned) {
            return is_untried && can_damage && is_starting(other);
        }
        let tries_same_edit = || {
            other.participant().is_some_and(has_same_files)
                && rollout.may_be_second_edit(participant, wanted)
        };
        (can_damage || !other.was_down) && (is_untried || tries_same_edit())
    })?;
    Some(canary.host)
}

fn to_busy(holder: &Disruption<'_>) -> Blocker {
    Blocker::Obstacle(Obstacle::Busy {
        host: holder.host.to_owned(),
        namesake: false,
    })
}
