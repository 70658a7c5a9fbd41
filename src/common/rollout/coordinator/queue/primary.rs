//! Lets a service's primary take its turn last, and alone, so that a change causes one failover at most.
//!
//! These rules only add waits. None applies to a host that is already out of service, because the
//! others may be waiting for its return.

use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::state::{FleetState, Participant, ParticipantState, Priority};
use oxetcd_fleet::rollout::{Cause, Obstacle, View};

use super::blocker::{Blocker, Prospect};
use super::disruption::{Disruption, DisruptionKind, Hook, Rank, Waiter, WaiterId};
use super::{Queue, Verdicts, is_stalled};
use crate::coordinator::rules::Rule;

impl<'a> Queue<'a> {
    /// Returns whether the instance `key` of `host` is announced, and is the primary of a service that
    /// has further instances.
    pub(crate) fn is_serving_primary(&self, host: &'a str, key: &str) -> bool {
        let mut instances = self.state.instances_of(host);
        let Some((key, instance)) = instances.find(|(known, _)| *known == key) else {
            return false;
        };
        let (Some(was_primary), Some(service)) =
            (instance.is_primary, ServicePattern::of(key, host))
        else {
            return false;
        };

        let planned = Disruption::of_host(host, DisruptionKind::Drained);
        let peers = self.safety.list_peers(&planned, service);
        let peers = Vec::from_iter(peers.filter(|peer| peer.instance.health.is_remembered()));
        if peers.is_empty() || !self.safety.list_keys(service.directory).contains(key) {
            return false;
        }
        if !self.state.is_silent(host) {
            return was_primary;
        }

        // The role may have moved since the host's last report, so only the other hosts can tell.
        !peers
            .iter()
            .any(|peer| peer.instance.is_primary == Some(true) && !self.state.is_silent(peer.host))
    }

    /// Lists the requests of the primaries that may have to let other hosts go first.
    pub(super) fn list_waiting_primaries(&self) -> Vec<WaiterId<'a>> {
        let is_primary = |waiter: &&Waiter<'a>| {
            find_ordered_hook(waiter).is_some_and(|hook| {
                self.state
                    .has_primary(waiter.planned.host, &hook.participant.hook)
                    && self.safety.check_permission(waiter).is_none()
            })
        };
        let primaries = self.waiters.iter().filter(is_primary);
        primaries.map(Waiter::id).collect()
    }

    /// Returns the blockers of those `primaries` that must wait for another host. `self.verdicts` must
    /// have the verdicts on all other requests.
    pub(super) fn hold_primaries(&self, primaries: &[WaiterId<'a>]) -> Verdicts<'a> {
        let mut held = Verdicts::new();
        for waiter in &self.waiters {
            if primaries.contains(&waiter.id())
                && let Some(blocker) = self.find_replica(waiter)
            {
                held.insert(waiter.id(), Some(blocker));
            }
        }
        held
    }

    /// Names a host that must take its turn before `primary`.
    fn find_replica(&self, primary: &Waiter<'a>) -> Option<Blocker> {
        let own = primary.planned.hook?;
        let wanted = own.participant.wanted()?;

        let is_untried =
            !own.rollout.has_tried(own.participant, wanted) && !own.rollout.is_known_good(wanted);

        let others = Hook::list(own.group, own.rollout)
            .filter(|(host, other)| !self.state.has_primary(host, &other.participant.hook));
        let prospects = others.filter_map(|(host, other)| {
            let prospect = self.find_prospect(host, other, wanted, is_untried)?;
            Some((prospect, !other.participant.is_changing(), host))
        });

        let (prospect, _, host) = prospects.min()?;
        Some(Blocker::Replica {
            host: host.clone(),
            prospect,
        })
    }

    /// Returns `None` if `host` does not need the change to `wanted`, or gets no turn without an operator.
    /// `is_untried` says whether the primary would be the first host with that change.
    fn find_prospect(
        &self,
        host: &str,
        hook: Hook<'a>,
        wanted: &View,
        is_untried: bool,
    ) -> Option<Prospect> {
        let participant = hook.participant;
        let is_left_out = participant.priority == Priority::Released
            || self.state.has_drain(host, Cause::Operator);
        if is_left_out {
            return None;
        }
        if self.is_rebooting(host) {
            return will_ask(participant, wanted).then_some(Prospect::Underway);
        }
        if is_stalled(self.state, host, participant) {
            return None;
        }

        // A first run has no turn, and may be retried for ever.
        if participant.is_running() || participant.is_changing() && !participant.keeps_failing() {
            return Some(Prospect::Underway);
        }

        if let ParticipantState::Unable { has_own_fault, .. } = participant.attempt.state {
            if !has_own_fault {
                return Some(Prospect::Postponed);
            }
            if is_untried {
                return Some(Prospect::Faulty);
            }
        }

        let is_outdated = is_outdated(participant, wanted);
        let is_set_aside = participant
            .failure()
            .is_some_and(|failure| failure.set_aside.is_some() && !failure.may_retry);
        let has_given_up = is_set_aside || participant.keeps_failing();
        if has_given_up
            && participant.attempt.view.is_like(participant.latest_view())
            && !is_outdated
        {
            return None;
        }

        let will_ask = match self.verdicts.get(&(host, Some(hook.group))) {
            Some(None) => return Some(Prospect::Due),
            Some(Some(blocker)) if self.ends_by_itself(blocker, hook) => {
                return Some(Prospect::Underway);
            }
            // The blocker may concern only the values that the host has yet to replace.
            Some(Some(_)) => is_outdated,
            None => will_ask(participant, wanted),
        };
        (will_ask && participant.priority != Priority::Skipped).then_some(Prospect::Due)
    }

    fn is_rebooting(&self, host: &str) -> bool {
        let record = self.state.hosts.get(host);
        let absence = record.and_then(|record| record.absence.as_ref());
        absence.is_some_and(|absence| absence.cause == Cause::Reboot && !absence.is_released)
    }

    fn ends_by_itself(&self, blocker: &Blocker, hook: Hook<'a>) -> bool {
        let needs_operator = matches!(
            blocker,
            Blocker::Obstacle(Obstacle::Halted { .. }) | Blocker::SetAside(_) | Blocker::Paused
        );
        !needs_operator && !self.is_stuck(blocker, Some(hook.group))
    }
}

/// Returns a blocker if `waiter` would run beside the turn of a primary.
pub(super) fn check_alone(
    state: &FleetState,
    waiter: &Waiter<'_>,
    disruptions: &[Disruption<'_>],
) -> Option<Blocker> {
    find_ordered_hook(waiter)?;

    let turn = disruptions.iter().find(|other| {
        other.is_running()
            && other.is_in_rollout_of(&waiter.planned)
            && other.participant().is_some_and(|participant| {
                is_turn_of_primary(state, other.host, participant)
                    && !is_stalled(state, other.host, participant)
            })
    })?;
    Some(Blocker::Primary {
        host: turn.host.to_owned(),
    })
}

/// Returns the verdict on `waiter`, which nothing but `blocker` delays, while its rollout may doubt the primary.
/// The request keeps its place in the plan, so the doubt changes no order.
pub(super) fn await_results(waiter: &Waiter<'_>, blocker: Option<Blocker>) -> Option<Blocker> {
    let is_in_doubt =
        find_ordered_hook(waiter).is_some_and(|hook| hook.rollout.primary_doubted_at.is_some());

    match blocker {
        // Replace a precedence too, because an overdue request ignores that.
        None | Some(Blocker::Obstacle(Obstacle::Precedence { .. })) if is_in_doubt => {
            Some(Blocker::UnknownPrimary)
        }
        blocker => blocker,
    }
}

/// Returns whether the host has had the primary at the start of its turn, or has it now.
pub(super) fn is_turn_of_primary(
    state: &FleetState,
    host: &str,
    participant: &Participant,
) -> bool {
    participant.turn().is_some_and(|turn| turn.is_primary)
        || state.has_primary(host, &participant.hook)
}

/// Returns the hook of `waiter`, unless the request is exempt from the order.
fn find_ordered_hook<'a>(waiter: &Waiter<'a>) -> Option<Hook<'a>> {
    let planned = &waiter.planned;
    let is_out = planned.was_down
        || waiter.rank == Rank::Down
        || planned.is_broken()
        || planned.is_unfinished()
        || !waiter.needs_capacity();

    if is_out || waiter.is_overridden || !Rule::PrimaryLast.applies() {
        return None;
    }
    planned.hook
}

/// Returns whether the host has yet to see the values in `wanted`.
fn is_outdated(participant: &Participant, wanted: &View) -> bool {
    let latest = participant.latest_view();
    latest.index < wanted.index && !latest.has_values_of(wanted)
}

/// Returns whether the host needs a turn before it is up to date with `wanted`, and has not failed at that.
pub(in crate::coordinator) fn will_ask(participant: &Participant, wanted: &View) -> bool {
    let state = &participant.attempt.state;
    let owes_restart = *state == ParticipantState::Applied && participant.owed_restart().is_some();
    *state == ParticipantState::Waiting || owes_restart || is_outdated(participant, wanted)
}
