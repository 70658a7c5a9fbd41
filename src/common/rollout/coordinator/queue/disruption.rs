//! The ongoing service disruptions (turns, failures, drains and reboots), and the queued requests for new disruptions.

use std::cell::LazyCell;

use oxetcd_fleet::rollout::state::{
    Availability, Files, FleetState, Health, HostRecord, Participant, Priority, Rollout,
    ServiceInstance, SetAside, Ticket, TurnRequest,
};
use oxetcd_fleet::rollout::{Cause, Group, Obstacle, OutCause, Phase, View};

use crate::coordinator::rules::Rule;

/// The identity of a queued request: the host's name, and the rollout in which it wants a turn. The
/// rollout is `None` for a reboot.
pub(crate) type WaiterId<'a> = (&'a str, Option<&'a Group>);

/// One host's hook in a rollout.
#[derive(Clone, Copy)]
pub(super) struct Hook<'a> {
    pub(super) group: &'a Group,
    pub(super) rollout: &'a Rollout,
    pub(super) participant: &'a Participant,
}

/// A turn, a failed change, a drain or a reboot, each of which may keep a host's services down.
#[derive(Clone, Copy)]
pub(super) struct Disruption<'a> {
    pub(super) host: &'a str,
    pub(super) kind: DisruptionKind,
    /// The hook that causes the disruption, or `None` for a drain or a reboot.
    pub(super) hook: Option<Hook<'a>>,
    /// Whether the affected services were already down before the disruption began.
    pub(super) was_down: bool,
    /// Whether this is a turn for which [`is_repair`] held when it began.
    pub(super) is_repair: bool,
    /// Whether this disruption is allowed to delay unrelated rollouts. With access control on, a
    /// hook is trusted only if it is authenticated as an enrolled host or as root.
    pub(super) is_trusted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DisruptionKind {
    /// A turn whose command or rollback is currently running.
    RunningTurn,
    /// A turn that is not known to be running. Either the turn was interrupted, or the host has not
    /// reported since a cluster restore and may have begun a change.
    PausedTurn,
    /// A change that has failed, and was not rolled back.
    Broken,
    Rebooting,
    Drained,
    /// A drain has ended, but the host's services are not back yet. Holds the drain's cause.
    Returning(Cause),
}

/// A request for a turn or a reboot.
pub(super) struct Waiter<'a> {
    /// The disruption that granting the request would cause.
    pub(super) planned: Disruption<'a>,
    pub(super) rank: Rank,
    pub(super) ticket: Ticket,
    pub(super) at_once: usize,
    pub(super) is_overridden: bool,
}

/// The priority class of a queued request. Requests within a class are served in order of arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// The host's service is down, so the change can only help.
    Down,
    /// The host has rolled back a failed change, or is catching up on changes after a drain.
    First,
    Normal,
    /// The host has a pace, and was already broken: its service is down, or it has a setback. It
    /// lets a healthy host be the canary.
    Faulty,
    /// The lowest priority. It applies if an operator has told the rollout to continue without the
    /// host, or if the host is retrying after a failure that was not blamed on the change.
    Last,
}

impl<'a> Hook<'a> {
    /// Lists the hosts of a rollout, each with its hook.
    pub(super) fn list(
        group: &'a Group,
        rollout: &'a Rollout,
    ) -> impl Iterator<Item = (&'a String, Self)> {
        rollout.participants.iter().map(move |(host, participant)| {
            let hook = Self {
                group,
                rollout,
                participant,
            };
            (host, hook)
        })
    }

    /// Returns whether `view` takes the host back to values that the fleet has run before.
    pub(super) fn is_reverting_to(&self, view: &View) -> bool {
        let passed = self.participant.installed.passed.as_ref();
        self.rollout.is_known_good(view) && passed.is_some_and(|passed| !passed.has_values_of(view))
    }

    /// Returns why the hook on `host` may not apply the keys that it asks for, such as a halt.
    pub(super) fn find_prohibition(&self, state: &FleetState, host: &str) -> Option<Obstacle> {
        let availability = state.availability(host, &self.participant.hook);
        self.rollout
            .find_prohibition(host, self.participant, availability)
    }
}

impl<'a> Disruption<'a> {
    pub(super) fn of_host(host: &'a str, kind: DisruptionKind) -> Self {
        Self {
            host,
            kind,
            hook: None,
            was_down: false,
            is_repair: false,
            is_trusted: true,
        }
    }

    pub(super) fn group(&self) -> Option<&'a Group> {
        self.hook.map(|hook| hook.group)
    }

    pub(super) fn participant(&self) -> Option<&'a Participant> {
        self.hook.map(|hook| hook.participant)
    }

    /// Returns the hook's pending request for a turn.
    pub(super) fn request(&self) -> Option<&'a TurnRequest> {
        self.participant()?.request.as_ref()
    }

    /// Returns whether the hook has been granted a turn, which a planned turn may continue.
    pub(super) fn has_turn(&self) -> bool {
        self.participant().is_some_and(Participant::has_turn)
    }

    /// Returns whether the hook has a failed change that it has not rolled back.
    pub(super) fn is_broken(&self) -> bool {
        self.participant().is_some_and(Participant::is_broken)
    }

    pub(super) fn is_in_rollout_of(&self, other: &Self) -> bool {
        self.hook.is_some() && self.group() == other.group()
    }

    /// Returns whether this turn and `other` do not count towards each other's `at-once`, because one
    /// of them takes nothing out of service.
    pub(super) fn runs_beside(&self, other: &Self) -> bool {
        let share_turns = self.is_in_rollout_of(other) && self.has_pace() && other.has_pace();
        share_turns && (self.is_repair || other.is_repair) && Rule::RepairsRunBeside.applies()
    }

    fn has_pace(&self) -> bool {
        self.hook
            .is_some_and(|hook| hook.participant.hook.pace.is_some())
    }

    /// Returns whether the disruption is a running command or a reboot, and so will end by itself.
    pub(super) fn is_running(&self) -> bool {
        matches!(
            self.kind,
            DisruptionKind::RunningTurn | DisruptionKind::Rebooting
        )
    }

    /// Returns whether a halt forbids the host to resume its interrupted change. The host then
    /// rolls back without asking again.
    pub(super) fn is_about_to_roll_back(&self, state: &FleetState) -> bool {
        let Some(hook) = self.hook else {
            return false;
        };
        let participant = hook.participant;

        // A host that cannot roll back marks this request as a retry, which no halt forbids.
        let wants_to_resume = participant.phase() == Phase::Changing
            && participant
                .wanted()
                .is_some_and(|wanted| wanted.has_values_of(&participant.attempt.view));
        if !wants_to_resume {
            return false;
        }

        let prohibition = hook.find_prohibition(state, self.host);
        matches!(prohibition, Some(Obstacle::Halted { .. }))
    }

    /// Returns whether this is a failed change on a host whose services were already down before the change.
    pub(super) fn is_failed_repair(&self) -> bool {
        let set_aside = self.participant().and_then(Participant::set_aside);
        self.kind == DisruptionKind::Broken && set_aside == Some(SetAside::WasDown)
    }

    /// Returns whether this is a failed repair that runs no rollback, and so restarts nothing without a turn.
    pub(super) fn is_at_rest(&self) -> bool {
        self.kind == DisruptionKind::Broken
            && self.request().is_some_and(|request| request.is_retry)
            && self.participant().is_some_and(|participant| {
                participant.has_failed_repair() && !participant.hook.is_new
            })
    }

    /// Returns whether the hook asks for a turn to continue a change that was interrupted.
    pub(super) fn is_unfinished(&self) -> bool {
        self.request().is_some_and(|request| request.is_unfinished)
    }

    /// Returns whether the hook asks to return to values that the fleet has run, without a restart.
    pub(super) fn is_undo_by_reload(&self) -> bool {
        let Some(hook) = self.hook else {
            return false;
        };
        let participant = hook.participant;

        let only_reloads = self.request().is_some_and(|request| request.only_reloads)
            && participant.owed_restart().is_none();
        let wanted = participant.wanted();
        only_reloads && wanted.is_some_and(|view| hook.is_reverting_to(view))
    }

    pub(super) fn is_return(&self) -> bool {
        matches!(self.kind, DisruptionKind::Returning(_))
    }

    pub(super) fn holds_turn(&self) -> bool {
        self.kind == DisruptionKind::RunningTurn || self.has_turn()
    }

    pub(super) fn affects(&self, key: &str, instance: &ServiceInstance) -> bool {
        self.hook
            .is_none_or(|hook| hook.participant.hook.affects(key, instance))
    }

    pub(super) fn named_services(&self) -> Option<&'a [String]> {
        self.hook?.participant.hook.services.as_deref()
    }

    pub(super) fn cause(&self) -> OutCause {
        let hook = self
            .group()
            .map(|group| group.hook.clone())
            .unwrap_or_default();
        match self.kind {
            DisruptionKind::RunningTurn | DisruptionKind::PausedTurn => OutCause::Turn { hook },
            DisruptionKind::Broken => OutCause::Broken { hook },
            DisruptionKind::Rebooting | DisruptionKind::Returning(Cause::Reboot) => {
                OutCause::Reboot
            }
            DisruptionKind::Returning(Cause::Operator) => OutCause::Resumed,
            DisruptionKind::Drained => OutCause::Drained,
        }
    }
}

impl<'a> Waiter<'a> {
    pub(super) fn id(&self) -> WaiterId<'a> {
        (self.planned.host, self.planned.group())
    }

    /// Returns whether the host has no running service to disrupt. Such a host may apply the change
    /// without a turn.
    pub(super) fn is_idle(&self) -> bool {
        self.planned.participant().is_some_and(Participant::is_idle)
    }

    /// Returns whether the host is out of service until it has had this turn.
    pub(super) fn is_out(&self) -> bool {
        let is_catching_up =
            |participant: &Participant| participant.priority == Priority::CatchingUp;
        self.rank == Rank::Down
            || self.planned.is_repair
            || self.planned.has_turn()
            || self.planned.is_broken()
            || self.planned.participant().is_some_and(is_catching_up)
    }

    /// Returns whether granting the request would take an additional host out of service.
    pub(super) fn needs_capacity(&self) -> bool {
        !self.is_idle() && !self.planned.has_turn()
    }
}

/// Lists the turns, failed changes, drains and reboots that may currently be keeping services down.
pub(super) fn list_disruptions(state: &FleetState) -> Vec<Disruption<'_>> {
    let mut disruptions = Vec::new();
    for (group, rollout) in &state.rollouts {
        for (host, hook) in Hook::list(group, rollout) {
            disruptions.extend(find_hook_disruption(state, host, hook));
        }
    }

    disruptions.extend(
        state
            .hosts
            .iter()
            .filter_map(|(host, record)| find_absence(host, record)),
    );
    disruptions
}

/// Lists the requests for turns and reboots, in the order in which they are served.
pub(super) fn list_waiters(state: &FleetState) -> Vec<Waiter<'_>> {
    let mut waiters = Vec::new();
    for (group, rollout) in &state.rollouts {
        let shared_limit = LazyCell::new(|| rollout.find_shared_limit());
        let asks = |(_, hook): &(_, Hook<'_>)| hook.participant.request.is_some();
        for (host, hook) in Hook::list(group, rollout).filter(asks) {
            let limit = rollout
                .find_own_limit(hook.participant)
                .unwrap_or_else(|| *shared_limit);
            let at_once = usize::try_from(limit).unwrap_or(usize::MAX);
            waiters.extend(find_hook_waiter(state, host, hook, at_once));
        }
    }

    for (host, record) in &state.hosts {
        if let Some(reboot) = &record.reboot {
            waiters.push(Waiter {
                planned: Disruption {
                    is_trusted: reboot.is_trusted && !record.drains.contains_key(&Cause::Operator),
                    ..Disruption::of_host(host, DisruptionKind::Rebooting)
                },
                rank: Rank::Normal,
                ticket: reboot.ticket,
                at_once: 1,
                is_overridden: reboot.is_overridden,
            });
        }
    }

    waiters.sort_by_key(|waiter| (waiter.rank, waiter.ticket.number));
    waiters
}

/// Returns whether a turn on `host` would be a repair: the host has a pace, and its service is down
/// while another host's is up. If all hosts are down, the cause may be elsewhere, so each host still
/// needs the protection of an ordinary turn.
pub(in crate::coordinator) fn is_repair(
    state: &FleetState,
    rollout: &Rollout,
    host: &str,
    participant: &Participant,
) -> bool {
    let has_failed_after = |time| {
        let mut instances = state.affected_instances(host, &participant.hook);
        instances.any(|(_, instance)| instance.failing_since > Some(time))
    };
    let is_up = |(name, other): (&String, &Participant)| match other.turn() {
        // The health before a turn says nothing about a later failure, which the turn may have caused.
        Some(turn) => {
            let was_up = turn.availability == Availability::Up && !turn.working.is_empty();
            was_up && !has_failed_after(other.attempt.began.at)
        }
        None => state
            .affected_instances(name, &other.hook)
            .any(|(_, instance)| instance.health.is_passing()),
    };
    participant.hook.pace.is_some()
        && serves_nothing(state, host, participant)
        && rollout.others(host).any(is_up)
}

fn serves_nothing(state: &FleetState, host: &str, participant: &Participant) -> bool {
    let instances = state.affected_instances(host, &participant.hook);
    let mut healths = instances.map(|(_, instance)| instance.health);

    // After a failed try, the instance stays withheld, or has never been announced. The victim of a
    // first run is left out, because it must be the canary of the next change.
    let has_never_worked = participant.hook.is_new
        && participant.installed.files == Files::Unknown
        && participant.priority != Priority::Canary;
    if has_never_worked || participant.is_broken() && participant.has_failed_repair() {
        return !healths.any(Health::is_announced);
    }
    healths.clone().next().is_some() && !healths.any(Health::may_be_working)
}

/// Returns whether `host` has a pace, and is known to be broken before its turn.
pub(super) fn is_faulty(
    state: &FleetState,
    rollout: &Rollout,
    host: &str,
    participant: &Participant,
) -> bool {
    participant.attempt.setback.is_some() || is_repair(state, rollout, host, participant)
}

/// Returns whether `host` should take its turn before healthy hosts. Unless it [`is_faulty`], it
/// should in these cases:
///
/// - The services that the hook affects on `host` are down.
/// - The hook names a site's service that is stopped on `host`.
/// - One of those services has failed since `host` applied this rollout's change.
pub(super) fn needs_repair(state: &FleetState, host: &str, participant: &Participant) -> bool {
    let is_down = state.availability(host, &participant.hook) == Availability::Down;
    let is_stopped = state
        .affected_instances(host, &participant.hook)
        .any(|(key, _)| participant.hook.services.is_some() && state.is_stopped_in_site(host, key));
    Rule::DownHostsFirst.applies() && (is_down || is_stopped || participant.is_losing_service())
}

fn find_hook_disruption<'a>(
    state: &FleetState,
    host: &'a str,
    hook: Hook<'a>,
) -> Option<Disruption<'a>> {
    let participant = hook.participant;
    let has_served = || {
        let is_first_victim =
            participant.priority == Priority::Canary && state.instances_of(host).next().is_some();
        !participant.hook.is_new || is_first_victim
    };
    let is_broken =
        participant.is_broken() && participant.priority != Priority::Released && has_served();
    if !(participant.has_turn() || is_broken) || state.has_drain(host, Cause::Operator) {
        return None;
    }

    let kind = if participant.is_running() {
        DisruptionKind::RunningTurn
    } else if participant.phase() == Phase::Failed {
        DisruptionKind::Broken
    } else {
        DisruptionKind::PausedTurn
    };
    Some(Disruption {
        host,
        kind,
        hook: Some(hook),
        was_down: participant
            .turn()
            .is_some_and(|turn| turn.availability == Availability::Down),
        is_repair: participant.turn().is_some_and(|turn| turn.is_repair),
        is_trusted: participant.hook.trust.is_trusted(),
    })
}

fn find_absence<'a>(host: &'a str, record: &HostRecord) -> Option<Disruption<'a>> {
    let absence = record
        .absence
        .as_ref()
        .filter(|absence| !absence.is_released)?;
    let kind = if record.drains.contains_key(&Cause::Operator) {
        DisruptionKind::Drained
    } else if record.drains.contains_key(&Cause::Reboot) {
        DisruptionKind::Rebooting
    } else {
        DisruptionKind::Returning(absence.cause)
    };
    Some(Disruption::of_host(host, kind))
}

fn find_hook_waiter<'a>(
    state: &FleetState,
    host: &'a str,
    hook: Hook<'a>,
    at_once: usize,
) -> Option<Waiter<'a>> {
    let participant = hook.participant;
    let request = participant.request.as_ref()?;
    let wanted = request.wanted.as_ref()?;

    let is_repair = is_repair(state, hook.rollout, host, participant);
    let is_retry = participant.set_aside().is_some() && participant.attempt.view.is_like(wanted);
    let rank = match participant.priority {
        Priority::Released => Rank::Last,
        _ if is_retry => Rank::Last,
        _ if is_repair || participant.attempt.setback.is_some() => Rank::Faulty,
        _ if needs_repair(state, host, participant) => Rank::Down,
        Priority::CatchingUp | Priority::Canary => Rank::First,
        Priority::Normal | Priority::Skipped => Rank::Normal,
    };

    let planned = Disruption {
        host,
        kind: DisruptionKind::RunningTurn,
        hook: Some(hook),
        was_down: is_repair || state.availability(host, &participant.hook) == Availability::Down,
        is_repair,
        is_trusted: participant.hook.trust.is_trusted(),
    };
    Some(Waiter {
        planned,
        rank,
        ticket: request.ticket,
        at_once,
        is_overridden: participant.is_overridden(wanted),
    })
}
