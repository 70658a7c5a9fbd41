//! Enforces the rules of rollouts, drains and reboots (see `docs/rollouts/rollouts.md`) from cluster version
//! 6 on.
//!
//! The leader calls [`Coordinator::decide`] for each request and on a timer. A decision has three
//! stages, whose modules are named in parentheses:
//!
//! 1. Record what the hosts report about their services (`health`, `redundancy`, `roles`, `watch`)
//!    and their load balancers (`followers`), note new key changes (`history`), and end the turns of
//!    hosts that are gone (`lost_turns`).
//! 2. Execute the request. It is a hook's turn request or result (`steps`, `failures`, `backoff`), a
//!    drain (`drains`) or an operator's command (`operator`, `pauses`, `restarts`).
//! 3. Record whether each service's primary is known (`primary`), which rollouts have finished and
//!    which hosts are back in service (`completion`), and decide the outcome of each change (`changes`).
//!
//! The `queue` of waiting hosts is computed only from replicated state, so any member can explain
//! why a host is waiting.

mod backoff;
mod changes;
mod completion;
mod drains;
mod failures;
mod focus;
mod followers;
mod health;
mod history;
mod hook_reports;
mod listing;
mod lost_turns;
mod observations;
mod operator;
mod pauses;
use oxetcd_fleet::rollout::presence::SILENCE;
use oxetcd_fleet::rollout::state::{
    FleetState, FollowerPresence, Health, Redundancy, RolloutState,
};
use oxetcd_fleet::rollout::{Cause, Change, FleetRequest, Refusal, Response, StepOrigin};
mod primary;
mod queue;
mod redundancy;
mod repetition;
mod restarts;
mod roles;
pub(crate) mod rules;
mod steps;
mod timers;
mod watch;

use std::time::Duration;

pub use self::changes::{
    Departure, FleetHooks, OrderRequest, ProgressRequest, Survey, list_halt_suspects,
};
use self::focus::Focus;
pub use self::hook_reports::{HookReports, ReportedHook, ReportedHooks, ReportedSite};
use self::observations::Evidence;
pub use self::observations::{Observations, ObservedFollower, ObservedHost, ObservedService};
use self::queue::Answer;
pub use self::queue::Queue;
pub use self::repetition::confirm_repetition;
use self::steps::HostRequest;
use self::timers::Timers;

/// The longest expected gap between two runs of the coordinator, which runs periodically even when
/// idle. A longer gap is treated as a cluster outage, and restarts all timers.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The leader's in-memory state for deciding rollouts, drains and reboots. It is not replicated, and is reset for each term.
#[derive(Debug, Default)]
pub struct Coordinator {
    timers: Timers,
    /// The time at which all timers were last reset: at the first decision, or after a gap of more
    /// than `PAUSE_MAX` between decisions.
    started: Duration,
    last_decision: Option<Duration>,
    /// Whether every expected host has reported since `started`, or the wait for those reports has timed out.
    has_fresh_reports: bool,
}

/// The coordinator's result after it has handled a request or a timer tick.
#[derive(Debug)]
pub struct Decision {
    /// The response to send once `state` is committed. The requester's queue status
    /// (`response.queue_status`) is not filled in yet.
    pub response: Response,
    /// The updated rollout and drain records to commit, or `None` if nothing changed.
    pub state: Option<FleetState>,
    /// The keys of the service instances that this decision relies on to take over traffic. They
    /// must still be announced when `state` is committed.
    pub required_announcements: Vec<String>,
    /// The ID of a failed change to undo. The undo must be committed in the same log entry as
    /// `state`.
    pub undo: Option<u64>,
}

impl Coordinator {
    /// Handles `request`, or a timer tick if `request` is `None`, and returns the response and the
    /// records to commit. Must be called at least once a second.
    ///
    /// # Errors
    ///
    /// The request is not valid, exceeds a limit, or names a rollout or a host that does not exist.
    pub fn decide(
        &mut self,
        before: &FleetState,
        observed: &Observations<'_>,
        request: Option<&FleetRequest>,
    ) -> Result<Decision, Refusal> {
        self.advance(before, observed);
        let evidence = Evidence::new(observed, self.has_fresh_reports);
        let focus = Focus::of(request);
        let mut state = before.clone();

        changes::take_new_changes(&mut state, observed);
        pauses::note_untracked_changes(&mut state, observed.history);
        if let Some(FleetRequest::Change(change)) = request {
            health::learn_from_request(&mut state, &evidence, change);
        }
        let is_new_leader = !self.has_fresh_reports || self.started == observed.now;
        followers::note_withdrawals(&mut state, &evidence, is_new_leader);
        if self.has_fresh_reports {
            health::observe(&mut state, &evidence, &mut self.timers, focus);
            lost_turns::observe(&mut state, &evidence, &mut self.timers);
            followers::observe(&mut state, &evidence, &mut self.timers);
            redundancy::observe(&mut state, &evidence, &mut self.timers);
            roles::observe(&mut state, &evidence, &mut self.timers);
            watch::observe(&mut state, &evidence, &mut self.timers);
        }

        // Do this both before and after the request, because a correction must not be refused, and
        // a step can end a delay.
        backoff::observe(&mut state, observed, focus);
        let answer = match request {
            Some(request) => carry_out(&mut state, &evidence, request)?,
            None => Answer::accepted(),
        };
        backoff::observe(&mut state, observed, focus);
        completion::remove_deserted(&mut state, focus);

        primary::observe(&mut state, before, &evidence, &mut self.timers);
        if self.has_fresh_reports {
            restarts::observe(&mut state, focus);
            completion::observe(&mut state, &evidence, &mut self.timers, focus);
        }
        let undo = changes::observe(&mut state, &evidence, &mut self.timers, focus);
        self.timers.stop_unused();

        let has_changed = state != *before;
        if has_changed {
            state.revision = before.next_revision();
        }
        Ok(Decision {
            response: Response {
                blocker: answer.blocker,
                ..Response::new(state.revision, answer.verdict)
            },
            state: has_changed.then_some(state),
            required_announcements: answer.substitutes,
            undo,
        })
    }

    /// Returns whether a decision may soon depend on the hosts' status reports. If so, the leader
    /// should gather reports and run the coordinator more often.
    pub fn is_busy(&self, state: &FleetState) -> bool {
        let has_active_rollout = state.rollouts.values().any(|rollout| {
            let is_rolling = matches!(
                rollout.state,
                RolloutState::Canary | RolloutState::Rolling { .. }
            );
            let has_waiter = rollout
                .participants
                .values()
                .any(|participant| participant.wanted().is_some());
            let is_held_up = rollout.active_halt().is_some() || rollout.pause.is_some();
            (is_rolling || has_waiter) && !is_held_up
        });

        let has_changing_host = state.hosts.values().any(|host| {
            let is_returning = host.absence.is_some() && host.drains.is_empty();
            let has_unsettled_instance = host.instances.values().any(|instance| {
                matches!(
                    instance.health,
                    Health::Settling | Health::Suspect | Health::Disconnected
                ) || instance.has_check && instance.redundancy == Redundancy::Overlapping
            });
            is_returning || has_unsettled_instance || host.reboot.is_some()
        });

        !self.has_fresh_reports || has_active_rollout || has_changing_host
    }

    /// Advances the coordinator's timers, or resets the coordinator after an election or an outage.
    /// Also updates `has_fresh_reports`.
    fn advance(&mut self, state: &FleetState, observed: &Observations<'_>) {
        let now = observed.now;
        let was_paused = self
            .last_decision
            .is_none_or(|last| now.saturating_sub(last) > PAUSE_MAX);
        if was_paused {
            *self = Self {
                started: now,
                ..Self::default()
            };
        }
        self.last_decision = Some(now);
        self.timers.set_time(now);

        // After an election or an outage, the coordinator waits for the hosts' status reports. End
        // that wait once every expected host has reported, or after the timeout `SILENCE`.
        if !self.has_fresh_reports {
            let is_missing = |host: &str| observed.is_missing(host);
            let lacks_follower = state.hosts.iter().any(|(name, host)| {
                let mut failing_followers = host
                    .instances
                    .values()
                    .filter_map(|instance| instance.failing_follower.as_ref());
                let has_running_follower = host
                    .followers
                    .values()
                    .any(|follower| follower.presence == FollowerPresence::Running);
                has_running_follower && is_missing(name)
                    || failing_followers.any(|follower| is_missing(&follower.host))
            });
            let lacks_report = lacks_follower
                || health::list_reporting_hosts(state, observed.hook_reports).any(is_missing);
            self.has_fresh_reports = !lacks_report || now >= self.started + SILENCE;
        }
    }
}

fn carry_out(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    request: &FleetRequest,
) -> Result<Answer, Refusal> {
    match request {
        FleetRequest::Change(change) => carry_out_change(state, evidence, change),
        FleetRequest::ForcedDrain { host, reason, seen } => {
            let drain = drains::DrainRequest {
                host,
                cause: Cause::Operator,
                reason: Some(reason),
                seen: *seen,
                is_trusted: true,
                is_forced: true,
            };
            drains::set_drain(state, evidence, &drain)
        }
        FleetRequest::Override { host, group } => {
            operator::override_wait(state, evidence, host, group.as_ref())
        }
        FleetRequest::Restart(request) => {
            restarts::begin(state, request)?;
            Ok(Answer::accepted())
        }
        FleetRequest::Pause {
            group,
            is_paused,
            is_root,
        } => {
            pauses::set_pause(
                state,
                group,
                *is_paused,
                *is_root,
                evidence.observed.unix_time,
            )?;
            Ok(Answer::accepted())
        }
    }
}

fn carry_out_change(
    state: &mut FleetState,
    evidence: &Evidence<'_>,
    change: &Change,
) -> Result<Answer, Refusal> {
    match change {
        Change::Step {
            group,
            host,
            instance,
            request,
            origin,
        } => {
            let trust = origin.as_ref().map(|&StepOrigin { trust, .. }| trust);
            let step = HostRequest {
                group,
                host,
                daemon: *instance,
                request,
                evidence,
                trust,
            };
            return steps::take_step(state, &step);
        }

        Change::Drain {
            host,
            cause,
            reason,
            seen,
            services,
        } => {
            let is_trusted = services.is_some() || *cause == Cause::Operator;
            let drain = drains::DrainRequest {
                host,
                cause: *cause,
                reason: reason.as_deref(),
                seen: *seen,
                is_trusted,
                is_forced: false,
            };
            return drains::set_drain(state, evidence, &drain);
        }
        Change::Reboot(request) => return drains::request_reboot(state, evidence, request),

        // Carry out an operator's commands at once. Unlike turns and reboots, they are not queued.
        Change::Resume { group, seen } => operator::resume(state, group, *seen)?,
        Change::Release { group, host, seen } => {
            state.participant(host, group).ok_or(Refusal::Unknown)?;
            operator::release(state, evidence, host, Some(group), *seen);
        }
        Change::ReleaseHost { host, seen } => operator::release(state, evidence, host, None, *seen),
        Change::Forget(host) => operator::forget(state, evidence, host),
        Change::Probe(group) => {
            let revision = state.next_revision();
            let rollout = state.rollouts.get_mut(group).ok_or(Refusal::Unknown)?;
            rollout.probe = revision;
            backoff::end_delay(rollout);
        }
    }

    Ok(Answer::accepted())
}
