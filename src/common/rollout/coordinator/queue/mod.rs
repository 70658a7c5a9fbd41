//! The shared queue of rollout turns and reboots, which determines who may begin now and why the
//! others wait.
//!
//! This file orders the requests. Its submodules do the rest:
//!
//! - `disruption` lists what may be keeping services down.
//! - `safety` decides whether a request may begin despite those disruptions.
//! - `turns` decides which turns of one rollout may run side by side.
//! - `voters` keeps a change from costing the cluster's quorum.
//! - `worker_first` lets a worker try a change before the voters while one voter is down.
//! - `shortage` keeps as many instances of a service healthy as `minimum` requires.
//! - `followers` blocks a withdrawal that a load balancer's hook cannot apply.
//! - `first` holds a change back until the host that its author has chosen has passed.
//! - `primary` lets a service's primary go last, and alone.
//! - `losses` blocks a change while a service is down on a host that has applied the change.
//! - `drain` decides whether an operator's drain may begin.
//! - `retirement` keeps a host from retiring an instance that the remaining hosts need.
//! - `admission` updates the queue when a request is granted.
//! - `blocker` and `advice` explain why a request waits.
//!
//! To prevent deadlocks, a request lets an earlier request go first in only two cases:
//!
//! - The earlier request can begin now.
//! - The earlier request is waiting for a host that will return to service by itself.

mod admission;
mod advice;
mod blocker;
mod disruption;
mod drain;
mod first;
mod followers;
mod losses;
mod minimum;
mod primary;
mod retirement;
mod safety;
mod shortage;
mod turns;
mod voters;
mod worker_first;

use std::collections::BTreeMap;

use oxetcd_fleet::rollout::instances::ServicePattern;
use oxetcd_fleet::rollout::state::{
    Availability, FleetState, FollowerName, Participant, Priority, Rollout,
};
use oxetcd_fleet::rollout::{
    Cause, Group, ListAnnounced, Obstacle, OutCause, QueuePlace, QueueStatus, TurnStage, TurnTerms,
};

pub(super) use self::admission::{Answer, admit};
use self::blocker::Blocker;
pub(super) use self::blocker::{describe_health, describe_set_aside};
pub(super) use self::disruption::is_repair;
use self::disruption::{
    Disruption, DisruptionKind, Hook, Rank, Waiter, WaiterId, is_faulty, list_disruptions,
    list_waiters, needs_repair,
};
pub(super) use self::primary::will_ask;
use self::safety::Safety;
pub(super) use self::turns::is_stalled;

/// The maximum number of later requests that may overtake a blocked request for a turn or reboot.
///
/// Overtaking keeps one fleet-wide rollout from delaying all other rollouts. The limit keeps the
/// blocked request from starving.
const OVERTAKEN_MAX: u8 = 8;

/// A snapshot of the queued turns and reboots. For each request, it records what blocks the
/// request, if anything.
pub struct Queue<'a> {
    pub(super) state: &'a FleetState,
    safety: Safety<'a>,
    disruptions: Vec<Disruption<'a>>,
    waiters: Vec<Waiter<'a>>,
    verdicts: Verdicts<'a>,
}

/// The blocker of each request, or `None` if the request may begin.
type Verdicts<'a> = BTreeMap<WaiterId<'a>, Option<Blocker>>;

/// The scheduler's state during one pass over the queue. It treats every request in `ready` as if
/// the request had already been granted.
struct Plan<'a, 'q> {
    disruptions: Vec<Disruption<'a>>,
    ready: Vec<&'q Waiter<'a>>,
    /// The blocked requests that have let `OVERTAKEN_MAX` later requests go first. Further
    /// competing requests must wait for them.
    starving: Vec<&'q Waiter<'a>>,
}

impl<'a> Queue<'a> {
    pub fn new(state: &'a FleetState, list_announced: ListAnnounced<'a>) -> Self {
        Self::until_granted(state, list_announced, None)
    }

    /// Returns the queue. If `requester` may begin, the requests behind it may lack their verdicts.
    fn until_granted(
        state: &'a FleetState,
        list_announced: ListAnnounced<'a>,
        requester: Option<WaiterId<'_>>,
    ) -> Self {
        let mut queue = Self::without_waiters(state, list_announced);
        queue.waiters = list_waiters(state);

        let primaries = queue.list_waiting_primaries();
        if primaries.is_empty() {
            queue.verdicts = queue.schedule_all(|_| true, requester);
            return queue;
        }

        // Schedule the other hosts first, because a primary waits only for those that can get a turn.
        queue.verdicts = queue.schedule_all(|waiter| !primaries.contains(&waiter.id()), None);
        let held = queue.hold_primaries(&primaries);
        queue.verdicts = queue.schedule_all(|waiter| !held.contains_key(&waiter.id()), requester);
        queue.verdicts.extend(held);
        queue
    }

    /// Returns the verdicts on the selected requests, as if there were no others. Stops once `requester` may begin.
    fn schedule_all(
        &self,
        is_selected: impl Fn(&Waiter<'a>) -> bool,
        requester: Option<WaiterId<'_>>,
    ) -> Verdicts<'a> {
        let mut plan = Plan {
            disruptions: self.disruptions.clone(),
            ready: Vec::new(),
            starving: Vec::new(),
        };

        let mut verdicts = Verdicts::new();
        for waiter in self.waiters.iter().filter(|waiter| is_selected(waiter)) {
            let blocker = primary::await_results(waiter, self.schedule(waiter, &mut plan));
            let is_granted = blocker.is_none() && requester == Some(waiter.id());
            verdicts.insert(waiter.id(), blocker);
            if is_granted {
                break;
            }
        }
        verdicts
    }

    fn without_waiters(state: &'a FleetState, list_announced: ListAnnounced<'a>) -> Self {
        Self {
            disruptions: list_disruptions(state),
            ..Self::empty(state, list_announced)
        }
    }

    fn empty(state: &'a FleetState, list_announced: ListAnnounced<'a>) -> Self {
        Self {
            state,
            safety: Safety::new(state, list_announced),
            disruptions: Vec::new(),
            waiters: Vec::new(),
            verdicts: BTreeMap::new(),
        }
    }

    /// Returns the same as [`Self::queue_status`], with `place` if the caller knows that already.
    /// Only a waiter's place depends on the other waiters, so this rarely has to schedule them.
    pub fn find_status(
        state: &'a FleetState,
        list_announced: ListAnnounced<'a>,
        (host, group): (&str, Option<&Group>),
        place: Option<QueuePlace>,
    ) -> QueueStatus {
        let participant = group.and_then(|group| state.participant(host, group));
        let may_wait = participant.is_none_or(|participant| participant.wanted().is_some());
        let may_have_terms =
            participant.is_none_or(|participant| participant.has_turn() || participant.is_broken());
        let queue = if may_wait && place.is_none() {
            Self::new(state, list_announced)
        } else if may_have_terms {
            Self::without_waiters(state, list_announced)
        } else {
            Self::empty(state, list_announced)
        };

        let mut status = queue.queue_status(host, group);
        status.place = place.unwrap_or(status.place);
        status
    }

    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Returns why `host` must wait for its turn or reboot, in the form on which a host acts.
    pub fn find_obstacle(&self, host: &str, group: Option<&Group>) -> Option<Obstacle> {
        Some(
            self.verdicts
                .get(&(host, group))?
                .as_ref()?
                .to_obstacle(host),
        )
    }

    /// Returns the queue status of the host's hook in the rollout `group`. If `group` is `None`,
    /// returns the queue status of the host's reboot.
    pub fn queue_status(&self, host: &str, group: Option<&Group>) -> QueueStatus {
        let hook = self.find_hook(host, group);

        QueueStatus {
            skips_hold: hook.is_some_and(|(rollout, participant)| {
                let files = participant.hook.identify_files(&participant.attempt.view);
                rollout.proven_files.contains(&files)
            }),
            has_minimum: hook
                .is_some_and(|(_, participant)| participant.hook.min_healthy.is_some()),
            restart: hook.and_then(|(_, participant)| participant.owed_restart().cloned()),
            terms: Some(self.find_terms(host, group).unwrap_or_default()),
            ..self.find_signals(host, group)
        }
    }

    /// Returns the part of the queue status that [`QueueStatus::differs_from`] compares.
    pub fn find_signals(&self, host: &str, group: Option<&Group>) -> QueueStatus {
        let hook = self.find_hook(host, group);
        let may_wait = hook.is_none_or(|(_, participant)| participant.wanted().is_some());
        let verdict = if may_wait {
            self.verdicts.get(&(host, group))
        } else {
            None
        };

        QueueStatus {
            revision: self.state.revision,
            probe: hook.map_or(0, |(rollout, _)| rollout.probe),
            is_drained: self.state.has_drain(host, Cause::Operator),
            is_behind: hook
                .is_some_and(|(_, participant)| participant.priority == Priority::CatchingUp),
            stays_withdrawn: hook
                .is_some_and(|(_, participant)| self.stays_withdrawn(host, participant)),
            place: match verdict {
                None => QueuePlace::Absent,
                Some(None) => QueuePlace::Ready,
                Some(Some(blocker)) => QueuePlace::behind(&blocker.to_obstacle(host)),
            },
            has_lost_service: hook.map(|(_, participant)| participant.is_losing_service()),
            ..QueueStatus::default()
        }
    }

    fn find_hook(
        &self,
        host: &str,
        group: Option<&Group>,
    ) -> Option<(&'a Rollout, &'a Participant)> {
        let rollout = self.state.rollouts.get(group?)?;
        Some((rollout, rollout.participants.get(host)?))
    }

    /// Returns whether a hook that lacks the current keys must keep its services unannounced.
    fn stays_withdrawn(&self, host: &str, participant: &Participant) -> bool {
        if self.state.has_drain(host, Cause::Operator) {
            return true;
        }

        // The turn of another hook may be waiting for the announcement of the same instance.
        let needs_instance = |other: &Participant| {
            let mut instances = self.state.affected_instances(host, &participant.hook);
            other.has_turn() && instances.any(|(key, instance)| other.hook.affects(key, instance))
        };
        participant.priority == Priority::CatchingUp
            && (participant.has_turn()
                || !self
                    .state
                    .hooks_of(host)
                    .any(|(_, other)| needs_instance(other)))
    }

    /// Lists the hosts whose services may be down, each with the cause. A host with several causes
    /// appears several times. Drains requested by an operator are omitted.
    pub(super) fn list_out(&self) -> impl Iterator<Item = (&'a str, OutCause)> {
        self.disruptions
            .iter()
            .filter(|disruption| disruption.kind != DisruptionKind::Drained)
            .map(|disruption| (disruption.host, disruption.cause()))
    }

    /// Lists the stopped or silent followers of the instances that `rollout` affects.
    pub(super) fn list_absent_followers(&self, rollout: &Rollout) -> Vec<FollowerName> {
        let absent = self.safety.absent_followers().iter();
        let concerned = absent.filter(|(_, follower)| {
            rollout.participants.iter().any(|(host, participant)| {
                let mut affected = self.state.affected_instances(host, &participant.hook);
                affected.any(|(key, _)| follower.follows(key))
            })
        });
        concerned.map(|(name, _)| name.clone()).collect()
    }

    /// Returns whether a site's service is applying an undo, and last passed with the undone values.
    fn is_undoing(&self, hook: Hook<'_>) -> bool {
        let view = &hook.participant.attempt.view;
        if hook.group.to_site().is_none() || !hook.is_reverting_to(view) {
            return false;
        }

        let mut changes = self.state.changes.values().rev();
        let attempted =
            changes.find(|change| change.covers(hook.group) && change.since < view.index);
        attempted.is_some_and(|change| change.undoes.is_some())
    }

    fn has_balancer(&self, key: &str) -> bool {
        let mut followers = self.state.list_followers();
        followers.any(|(_, follower)| follower.follows(key))
    }

    fn find_terms(&self, host: &str, group: Option<&Group>) -> Option<TurnTerms> {
        let turn = self
            .disruptions
            .iter()
            .find(|disruption| disruption.host == host && disruption.group() == group)?;
        let Hook {
            rollout,
            participant,
            ..
        } = turn.hook?;
        let settings = &participant.hook;

        // The host asks again after its withdrawal, and so learns of a peer that has died meanwhile.
        let is_overridden = participant.is_overridden(&participant.attempt.view);
        let replaceable = self
            .state
            .affected_instances(host, &participant.hook)
            .filter(|(key, instance)| {
                let others = &self.disruptions;
                let can_be_spared = is_overridden
                    || !instance.health.may_be_working()
                    || self
                        .safety
                        .check_instance(turn, key, instance, others)
                        .is_none();
                can_be_spared && self.safety.find_substitute(turn, key, others).is_some()
            })
            .map(|(key, _)| key.clone());
        let replaceable = Vec::from_iter(replaceable);

        let has_pace = settings.pace.is_some();
        let is_tried = rollout.has_tried(participant, &participant.attempt.view);
        // The first of several hosts with the same files is their canary, because they rely on its hold.
        let leads_others = rollout.participants.iter().any(|(name, other)| {
            let wanted = other.wanted();
            name != host
                && wanted.is_some_and(|wanted| wanted.is_like(&participant.attempt.view))
                && other.hook.rendered == settings.rendered
        });
        Some(TurnTerms {
            is_granted: true,
            forbids_rollback: self.is_undoing(turn.hook?)
                && replaceable.iter().any(|key| self.has_balancer(key)),
            replaceable,
            is_degraded: match participant.turn()?.availability {
                Availability::Up => false,
                Availability::Degraded => true,
                Availability::Down => settings.services.is_none() || turn.is_repair,
            },
            is_down: turn.was_down,
            is_overridden,
            is_repair: turn.is_repair,
            is_primary: primary::is_turn_of_primary(self.state, host, participant),
            needs_lock: settings.has_before_start()
                && participant.stage() != Some(TurnStage::Starting),
            reports_start: settings.has_before_start() || has_pace && !is_tried,
            follows_canary: is_tried && !leads_others,
        })
    }

    /// Returns why `waiter`, a queued turn or reboot, must wait, or `None` if it may begin. `plan`
    /// holds the requests that are scheduled ahead of it.
    ///
    /// If `waiter` may begin and would take its host out of service now, adds it to `plan`. Later
    /// requests then count that host as out of service.
    fn schedule<'q>(&self, waiter: &'q Waiter<'a>, plan: &mut Plan<'a, 'q>) -> Option<Blocker> {
        let is_reboot = |other: &Disruption<'_>| {
            other.is_trusted
                && matches!(
                    other.kind,
                    DisruptionKind::Rebooting | DisruptionKind::Returning(Cause::Reboot)
                )
        };
        // Do not count this host as out of service while its reboot is queued behind another
        // reboot. The host keeps serving until the reboot lock is free.
        let reserves_capacity =
            waiter.planned.hook.is_some() || !plan.disruptions.iter().any(is_reboot);

        let blocker = self
            .check_request(waiter)
            .or_else(|| self.check_worker_first(waiter));
        if let Some(blocker) = blocker {
            if waiter.ticket.overtaken >= OVERTAKEN_MAX
                && reserves_capacity
                && self.is_transient(&blocker)
            {
                plan.starving.push(waiter);
            }
            return Some(blocker);
        }
        if !waiter.needs_capacity() {
            return None;
        }

        let displaced_by = self.safety.check(waiter, &plan.disruptions);
        plan.disruptions.push(waiter.planned);
        let first = displaced_by
            .as_ref()
            .and_then(Blocker::host)
            .or_else(|| self.find_precedence(waiter, plan));
        if first.is_none() && reserves_capacity {
            plan.ready.push(waiter);
        } else {
            plan.disruptions.pop();
        }

        first.map(|host| {
            Blocker::Obstacle(Obstacle::Precedence {
                host: host.to_owned(),
            })
        })
    }

    /// Returns why `waiter` could not begin even if it were first in the queue.
    fn check_request(&self, waiter: &Waiter<'a>) -> Option<Blocker> {
        self.safety
            .check_permission(waiter)
            .or_else(|| first::check(self.state, waiter))
            .or_else(|| self.safety.check(waiter, &self.disruptions))
            .or_else(|| primary::check_alone(self.state, waiter, &self.disruptions))
    }

    /// Returns the host of an earlier request that must go before `waiter`, if any.
    ///
    /// `waiter` must have passed the safety checks. It must also be in `plan.disruptions` already,
    /// so that this function can test whether it would block an earlier request.
    fn find_precedence(&self, waiter: &Waiter<'a>, plan: &Plan<'a, '_>) -> Option<&'a str> {
        let mut in_other_rollouts = plan
            .ready
            .iter()
            .filter(|earlier| earlier.planned.group() != waiter.planned.group());
        if let Some(blocked) = in_other_rollouts
            .find(|earlier| self.safety.check(earlier, &plan.disruptions).is_some())
        {
            return Some(blocked.planned.host);
        }

        // If the host is already out of service, let it go ahead. Earlier requests might be waiting
        // for it to come back.
        let is_out = self.disruptions.iter().any(|own| {
            own.host == waiter.planned.host
                && (own.is_return() || own.kind == DisruptionKind::Broken)
        });
        if is_out || waiter.rank == Rank::Down {
            return None;
        }

        // To prevent starvation, wait for a competing request that has been overtaken too often.
        let starving = plan
            .starving
            .iter()
            .find(|earlier| self.competes(waiter, earlier));
        starving
            .map(|earlier| earlier.planned.host)
            .or_else(|| self.find_expected_host(waiter))
    }

    /// Returns a host of the same rollout that should apply the change before `waiter` does, but
    /// has not requested its turn yet.
    fn find_expected_host(&self, waiter: &Waiter<'a>) -> Option<&'a str> {
        let Hook {
            rollout,
            participant,
            ..
        } = waiter.planned.hook?;
        let wanted = participant.wanted()?;
        if rollout.wants_fleet_values(participant) {
            return None;
        }

        let awaits_canary = waiter.rank == Rank::Faulty
            && !rollout.is_known_good(wanted)
            && !rollout.has_started(participant, wanted);
        let goes_first = |host: &str, other: &Participant| {
            let latest = other.latest_view();
            let lacks_change = latest.index < wanted.index && !latest.has_values_of(wanted);
            let will_ask_to_restart = other.owed_restart().is_some()
                && other.request.is_none()
                && other.failure().is_none();
            match other.priority {
                Priority::Skipped | Priority::Released => false,
                _ if self.state.has_primary(host, &other.hook) => false,
                _ if waiter.rank == Rank::Faulty => {
                    awaits_canary && lacks_change && !is_faulty(self.state, rollout, host, other)
                }
                Priority::Canary if waiter.rank != Rank::First => {
                    let is_halted = rollout
                        .find_prohibition(host, other, Availability::Up)
                        .is_some();
                    // A broken host blocks the others by itself, unless its hook has never passed.
                    let is_awaited = !other.is_broken() || other.hook.is_new;
                    is_awaited && (other.request.is_none() || is_halted)
                }
                Priority::CatchingUp | Priority::Canary | Priority::Normal => {
                    (lacks_change || will_ask_to_restart)
                        && needs_repair(self.state, host, other)
                        && !is_faulty(self.state, rollout, host, other)
                }
            }
        };

        let (host, _) = rollout
            .others(waiter.planned.host)
            .find(|(host, other)| goes_first(host, other) && self.can_ask(host, other))?;
        Some(host)
    }

    /// Returns whether the hook `participant` on `host` is able to request a new turn.
    fn can_ask(&self, host: &str, participant: &Participant) -> bool {
        !participant.has_turn()
            && !self.state.is_drained(host)
            && !is_stalled(self.state, host, participant)
    }

    /// Returns whether letting `later` go first could delay `earlier`. Both are turns or reboots
    /// that wait in the queue.
    fn competes(&self, later: &Waiter<'a>, earlier: &Waiter<'a>) -> bool {
        let are_trusted = later.planned.is_trusted && earlier.planned.is_trusted;
        if !are_trusted && !later.planned.is_in_rollout_of(&earlier.planned) {
            return false;
        }

        let share_service = || {
            self.safety
                .list_at_risk(&later.planned)
                .filter_map(|(key, _)| ServicePattern::of(key, later.planned.host))
                .any(|service| {
                    self.safety
                        .list_at_risk(&earlier.planned)
                        .any(|(key, _)| service.has_instance(key))
                })
        };
        later.planned.host == earlier.planned.host
            || self.safety.uses_capacity(&later.planned, earlier)
            || self.safety.uses_capacity(&earlier.planned, later)
            || share_service()
    }

    /// Returns whether `blocker` will clear without an operator's help. That is the case if the
    /// blocking host is out of service only for a reboot or for a running rollout turn.
    fn is_transient(&self, blocker: &Blocker) -> bool {
        let (Blocker::Obstacle(Obstacle::Out { host, .. })
        | Blocker::LastInstance {
            host,
            cause: Some(_),
            ..
        }) = blocker
        else {
            return false;
        };
        self.disruptions
            .iter()
            .filter(|disruption| disruption.host == host)
            .all(|disruption| {
                disruption.is_running()
                    || disruption.kind == DisruptionKind::Returning(Cause::Reboot)
            })
    }
}
