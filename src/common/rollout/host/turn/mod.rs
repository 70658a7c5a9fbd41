//! The state machine that takes one host through a change or a rollback. It does no I/O.
//! `docs/rollouts/rollouts.md` describes its behaviour in rules 5 to 8.
//!
//! ```text
//! Withdrawing -> Replacing -> Command -> Verifying -> Returning
//! |--- the hook's services are not announced ----|    (includes `healthy-for`)
//! ```
//!
//! The hook calls [`TurnMachine::next`] many times a second, even while the command or `verify` runs.

mod inputs;
mod service;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::{ListedBlocker, Response, TurnStage, Verdict, to_service_keys};

pub use self::inputs::{
    AffectedService, AnnouncementState, Arrival, AwaitedFollower, Delay, Observation,
    ServiceStatus, StopRequest, TurnPlan, UnitProgress,
};
use self::service::{ReturnProgress, TrackedService};
use crate::coordinator::rules::Rule;

/// The usual interval at which a turn is polled.
pub const TICK: Duration = Duration::from_millis(50);

/// The shortest such interval. It prevents a busy loop while a hold is paused just before its end.
const TICK_MIN: Duration = Duration::from_millis(10);

/// The pause between two runs of `verify`. Also the pause between attempts to ask the cluster
/// whether this host still holds its turn.
const REPEAT_PAUSE: Duration = Duration::from_millis(500);

/// The bounds of the pause between runs of `verify` while the services' announcements are withdrawn.
/// They are below `REPEAT_PAUSE`, because the services get no traffic until `verify` passes.
const WITHHELD_PAUSE_MIN: Duration = Duration::from_millis(40);
const WITHHELD_PAUSE_MAX: Duration = Duration::from_millis(200);

/// The pause between requests for the lock of `before-start`. A refused request writes nothing.
const LOCK_PAUSE: Duration = Duration::from_millis(200);

/// The interval at which a host asks the cluster whether it still holds its turn, while it waits
/// for its services to be withdrawn.
const TURN_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum time that a turn waits for an announcer to remove its service's key. Outages of the
/// cluster or the local daemon do not count towards it.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum time that a host which is cut off waits for its withdrawal before a rollback. Its open
/// connections may still work.
const CUT_OFF_WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(8);

/// The grace period after an outage of the cluster or the local daemon. A turn's timeout stays
/// paused during this period, so that announcers and the hooks that watch their keys can catch up.
const OUTAGE_AFTERMATH: Duration = Duration::from_secs(3);

/// The longest that a turn's timeout can stay paused, for example by a cluster outage. Without a
/// limit, a change that disconnects the host would never be rolled back.
///
/// The limit applies only while a change is being tested, or while a rollback waits for services to
/// be withdrawn.
const EXTENSION_MAX: Duration = Duration::from_secs(10 * 60);

/// The time that an announcer normally needs to notice that its service has started. If a withdrawn
/// service is still not announced after this time, the `healthy-for` countdown pauses.
const FIRST_CHECK_DELAY: Duration = Duration::from_secs(1);

/// A turn's timeout for a service to be announced again if a newer change is pending. The turn
/// then ends, so that the newer change can be applied.
///
/// The time counts from the end of the `healthy-for` period.
const RETURN_GRACE: Duration = Duration::from_secs(8);

/// The maximum wait for the services to be announced again after a rollback that has passed `verify`.
const ROLLBACK_RETURN_MAX: Duration = Duration::from_secs(30);

/// The next action that the caller must perform for a rollout turn.
///
/// `Wait` and `Terminate` may be returned repeatedly. Any other action counts as performed once it
/// is returned, so the caller must not skip it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TurnAction {
    Wait,
    /// Ask the cluster whether the turn is still granted, then call [`TurnMachine::confirmed`].
    Confirm,
    /// Do the same, and name this stage in the request.
    Report(TurnStage),
    /// Install the new files, or restore the old files in a rollback. Then call `TurnMachine::next` again.
    Replace,
    /// Start the command, and call [`TurnMachine::finished`] when it ends. Report success if the hook has no command.
    RunCommand,
    /// Start one run of `verify`, and call [`TurnMachine::finished`] when it ends.
    Verify,
    /// Terminate the command or `verify`, which has timed out. Then call [`TurnMachine::finished`].
    Terminate,
    /// End the turn with this result, and terminate `verify` if it is still running.
    End(TurnEnd),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TurnEnd {
    Passed,
    /// A rollback has passed `verify`, but a service was not announced again. The string describes that service.
    PassedWithout(String),
    /// The turn ended before any file was touched, and the change is retried later. The string is the reason.
    Postponed(String),
    /// A newer change arrived while the turn was waiting for the service to become healthy.
    Superseded,
    CommandFailed,
    VerifyFailed,
    /// `verify` passed at first, and then failed. Holds the time for which it was passing.
    Relapsed(Duration),
    NotBack(Loss),
}

/// The reason why a service was not announced again after a change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    #[error("the service of {0} has died after the command; see its log")]
    Died(String),
    /// The service was not announced again in time. The string names the service's key and the
    /// announcer's status.
    #[error("not announced again: {0}")]
    Missing(String),
    /// A named service that the command has started was not announced in time.
    #[error("not announced: {0}")]
    NotArrived(String),
    #[error("the announcement {0}")]
    Refused(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnPhase {
    Withdrawing,
    Replacing,
    Command,
    Verifying,
    Returning,
}

/// The progress of the task in a turn's current phase. A task is one of three things: the hook's
/// command, `verify`, or a request that checks whether this host still holds its turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PhaseTask {
    /// The task may start at this time.
    Due(Instant),
    /// The task is running. Holds the value that `PhaseClock::spent` had when the task started.
    Running(Duration),
    Succeeded,
    Failed,
}

/// The timers for the current phase of a turn.
#[derive(Debug, Default)]
struct PhaseClock {
    /// The elapsed time that counts towards the phase's timeout.
    spent: Duration,
    /// The time for which the phase's timeout has been paused. It pauses during an outage of the
    /// cluster or the local daemon, and while waiting for a hook such as a load balancer's.
    waited: Duration,
    /// The time counted so far towards `healthy-for`, the period for which `verify` must keep
    /// passing.
    held: Duration,
}

/// The state machine for one attempt to apply or roll back a change on this host.
#[derive(Debug)]
pub struct TurnMachine {
    plan: TurnPlan,
    services: Vec<TrackedService>,
    phase: TurnPhase,
    task: PhaseTask,
    clock: PhaseClock,
    /// The `now` argument of the last call to [`TurnMachine::next`].
    now: Instant,
    confirmed_at: Instant,
    /// Whether the last confirmation has given this turn the lock of `before-start`.
    has_lock: bool,
    /// The reason to postpone the turn, if any. Set when the cluster tells this host to wait, or
    /// when no other instance can take over a withdrawn service's traffic.
    refusal: Option<String>,
    delay: Option<Delay>,
    last_outage: Option<Instant>,
    /// The backends that have had no instance at some time in this turn.
    emptied_backends: BTreeSet<String>,
    /// The number of failures in the hold that were put down to `emptied_backends`.
    excused_relapses: usize,
    has_verified: bool,
    /// Whether the latest run of `verify` is the final one. The final run starts after the
    /// `healthy-for` period has ended and the services are announced again.
    is_last_verify: bool,
}

impl TurnMachine {
    pub fn new(mut plan: TurnPlan, now: Instant) -> Self {
        plan.withholds &= Rule::WithdrawFirst.applies();

        Self {
            services: plan
                .services
                .iter()
                .cloned()
                .map(TrackedService::new)
                .collect(),
            phase: if plan.is_resumed {
                TurnPhase::Verifying
            } else {
                TurnPhase::Withdrawing
            },
            plan,
            task: PhaseTask::Due(now),
            clock: PhaseClock::default(),
            now,
            confirmed_at: now,
            has_lock: false,
            refusal: None,
            delay: None,
            last_outage: None,
            emptied_backends: BTreeSet::new(),
            excused_relapses: 0,
            has_verified: false,
            is_last_verify: false,
        }
    }

    pub fn phase(&self) -> TurnPhase {
        self.phase
    }

    /// Returns whether the command has succeeded, even if the next phase has yet to begin.
    pub fn has_run_command(&self) -> bool {
        match self.phase {
            TurnPhase::Withdrawing | TurnPhase::Replacing => false,
            TurnPhase::Command => self.task == PhaseTask::Succeeded,
            TurnPhase::Verifying | TurnPhase::Returning => true,
        }
    }

    pub fn has_failed_command(&self) -> bool {
        self.phase == TurnPhase::Command && self.task == PhaseTask::Failed
    }

    /// Returns what is delaying the turn, if anything. Either the daemon or cluster is down, or
    /// another hook, such as a load balancer's, has yet to apply a change to the service's key.
    pub fn delay(&self) -> Option<&Delay> {
        self.delay.as_ref()
    }

    /// Returns whether the hook's services must stay unannounced because `verify` has not passed
    /// yet. Remains true if the turn ends before `verify` passes, so that an unverified service
    /// gets no traffic.
    pub fn is_withholding(&self) -> bool {
        self.plan.withholds && !self.has_verified
    }

    /// Returns the time within which `verify` must pass.
    pub fn verify_limit(&self) -> Duration {
        // A balancer's `verify` may pass through a backend, and then has to wait for its start.
        match self.plan.reload_timeout {
            Some(timeout) if self.emptied_backends.is_empty() => timeout,
            Some(_) | None => self.plan.verify_timeout,
        }
    }

    /// Lists the service keys that are withdrawn before the hook's command runs.
    pub fn list_withdrawn(&self) -> Vec<String> {
        self.withdrawn()
            .map(|service| service.planned.key.clone())
            .collect()
    }

    /// Returns whether the turn must keep waiting after `verify` first passes, either for
    /// `healthy-for` to elapse or for services to be announced again.
    pub(crate) fn has_return(&self) -> bool {
        !self.plan.hold.is_zero() || !self.services.is_empty()
    }

    /// Advances the turn with the latest observation of the host, and returns what the caller must do next.
    pub fn next(&mut self, observed: &Observation, now: Instant) -> TurnAction {
        self.observe(observed, now);
        self.decide(observed)
    }

    /// Returns the time to sleep after [`TurnAction::Wait`], if no process is running.
    pub fn choose_pause(&self) -> Duration {
        let hold_left = self.plan.hold.saturating_sub(self.clock.held);
        let pause = match self.phase {
            // Begin with short pauses, because a withdrawal without a stop delay ends almost at once.
            TurnPhase::Withdrawing => (self.clock.spent + self.clock.waited) / 4,
            TurnPhase::Returning if !hold_left.is_zero() => hold_left,
            TurnPhase::Replacing
            | TurnPhase::Command
            | TurnPhase::Verifying
            | TurnPhase::Returning => TICK,
        };
        pause.clamp(TICK_MIN, TICK)
    }

    /// Records the result of the command or of `verify`.
    pub fn finished(&mut self, is_success: bool) {
        self.task = if is_success {
            PhaseTask::Succeeded
        } else {
            PhaseTask::Failed
        };
    }

    /// Records the cluster's answer to whether this host still holds its turn
    /// ([`TurnAction::Confirm`]). `response` is `None` if the cluster did not respond.
    pub fn confirmed(&mut self, response: Option<&Response>, now: Instant) {
        // Once the files are replaced, no answer can stop the turn.
        if self.phase != TurnPhase::Withdrawing {
            // Do not count the wait for this answer towards the timeout of `verify`.
            if self.clock.spent.is_zero() {
                self.now = now;
            }
            return;
        }

        self.task = PhaseTask::Due(now + REPEAT_PAUSE);
        self.has_lock = false;
        let Some(response) = response else {
            return;
        };

        match (&response.verdict, &response.blocker) {
            (Verdict::Outdated, _) => {}
            (Verdict::Wait(_), Some(blocker)) if blocker.kind == ListedBlocker::NEW_LEADER => {}
            (Verdict::Wait(_), Some(blocker)) if blocker.kind == ListedBlocker::BEFORE_START => {
                self.task = PhaseTask::Due(now + LOCK_PAUSE);
            }
            (Verdict::Wait(_), Some(blocker)) => self.refusal = Some(blocker.reason.clone()),
            (Verdict::Wait(obstacle), None) => self.refusal = Some(obstacle.to_string()),
            (Verdict::Accepted, _) => {
                let terms = response
                    .queue_status
                    .as_ref()
                    .and_then(|queue_status| queue_status.terms.clone())
                    .unwrap_or_default();
                self.confirmed_at = now;
                self.has_lock = !terms.needs_lock;
                self.plan.is_overridden = terms.is_overridden;

                let withdrawn = to_service_keys(&[&self.list_withdrawn()]);
                if let Some(key) = withdrawn
                    .iter()
                    .find(|key| !terms.replaceable.contains(key))
                    && !terms.is_overridden
                {
                    self.refusal = Some(format!(
                        "no other instance can take the traffic of /{key} any more"
                    ));
                }
            }
        }
    }

    fn withdrawn(&self) -> impl Iterator<Item = &TrackedService> {
        let withdraws = self.is_withholding() && !self.plan.is_resumed;
        self.services.iter().filter(move |service| {
            withdraws && service.planned.is_replaceable && service.planned.can_withdraw
        })
    }

    /// Advances the phase's timers to `now`, and records the observed status of each service.
    fn observe(&mut self, observed: &Observation, now: Instant) {
        let elapsed = now.saturating_duration_since(self.now);
        self.now = now;
        self.emptied_backends
            .extend(observed.empty_backends.iter().cloned());

        // Record an outage of the cluster or the local daemon, so that the phase's timeout can be
        // paused. Ignore the outage if the change affects no announced service, because the turn
        // then needs neither the cluster nor the daemon.
        let outage = observed.find_outage();
        let awaits_arrival = self.phase == TurnPhase::Returning && observed.arrival.is_some();
        let is_outage = outage.is_some() && (awaits_arrival || !self.services.is_empty());
        if is_outage {
            self.last_outage = Some(now);
            self.delay = outage;
        } else {
            self.delay = self.find_awaited_follower(observed);
        }

        let spent = if self.is_clock_paused() {
            Duration::ZERO
        } else {
            elapsed
        };
        self.clock.spent += spent;
        self.clock.waited += elapsed.saturating_sub(spent);

        if !observed.is_daemon_down {
            for service in &mut self.services {
                let status = observed.services.get(&service.planned.key).cloned();
                service.update(status.unwrap_or_default(), self.phase, spent);
            }
        }

        // Do not count time towards `healthy-for` until the withdrawn services are announced again.
        // They get no traffic before that, and some faults only show under load.
        let lacks_traffic = self.plan.withholds
            && self.clock.spent > FIRST_CHECK_DELAY
            && self.find_missing().is_some();
        if !lacks_traffic {
            self.clock.held += elapsed;
        }
    }

    fn find_awaited_follower(&self, observed: &Observation) -> Option<Delay> {
        observed.services.values().find_map(|status| {
            let follower = status.follower.as_ref()?;
            let is_awaited = self.phase == TurnPhase::Withdrawing
                || status.announcement == AnnouncementState::Stopping
                || status.announcement == AnnouncementState::Announced && !follower.is_failing;
            is_awaited.then(|| Delay::Follower(follower.name.clone()))
        })
    }

    fn is_clock_paused(&self) -> bool {
        // Check whether the current phase is one that tests the change.
        let is_extension = matches!(self.phase, TurnPhase::Command | TurnPhase::Verifying)
            || self.phase == TurnPhase::Returning && !self.plan.withholds;
        // While the change is being tested, pause the timeout for at most `EXTENSION_MAX`. The
        // change itself might have disconnected this host, and the turn must then time out in order
        // to roll back.
        if is_extension && self.clock.waited >= EXTENSION_MAX {
            return false;
        }

        // Pause the phase's timeout during an outage of the cluster or the local daemon, or while
        // waiting for another hook, such as a load balancer's.
        self.has_recent_outage() || self.delay.is_some() && Rule::WaitingIsNotFailing.applies()
    }

    fn has_recent_outage(&self) -> bool {
        let is_recent = self
            .last_outage
            .is_some_and(|seen| self.now < seen + OUTAGE_AFTERMATH);
        is_recent && Rule::WaitingIsNotFailing.applies()
    }

    fn decide(&mut self, observed: &Observation) -> TurnAction {
        match self.phase {
            TurnPhase::Withdrawing => self.await_withdrawal(),
            TurnPhase::Replacing => self.continue_with(TurnPhase::Command, observed),
            TurnPhase::Command => self.await_command(observed),
            TurnPhase::Verifying => self.await_verify(observed),
            TurnPhase::Returning => self.await_return(observed),
        }
    }

    fn enter(&mut self, phase: TurnPhase) {
        self.phase = phase;
        self.clock = PhaseClock::default();
        self.task = PhaseTask::Due(self.now);
    }

    fn continue_with(&mut self, phase: TurnPhase, observed: &Observation) -> TurnAction {
        self.enter(phase);
        self.decide(observed)
    }

    /// Starts the current phase's task, such as `verify`, by returning `action` for the caller to
    /// perform. Returns `Wait` instead if the task is not due.
    fn start(&mut self, action: TurnAction) -> TurnAction {
        if !matches!(self.task, PhaseTask::Due(due) if due <= self.now) {
            return TurnAction::Wait;
        }

        self.task = PhaseTask::Running(self.clock.spent);
        action
    }

    fn await_withdrawal(&mut self) -> TurnAction {
        let must_go_on = self.plan.is_rollback || self.plan.is_overridden;
        let obstacle = self
            .withdrawn()
            .find_map(|service| self.find_withdrawal_fault(service));
        if let Some(reason) = self.refusal.clone() {
            return TurnAction::End(TurnEnd::Postponed(reason));
        }
        if let Some(reason) = obstacle
            && !must_go_on
        {
            return TurnAction::End(TurnEnd::Postponed(reason));
        }

        // Ask the cluster to confirm the turn again if the last confirmation is old. In the
        // meantime, other instances may have failed, or the rollout may have halted.
        let are_terms_stale = self.now >= self.confirmed_at + TURN_CHECK_INTERVAL;
        if are_terms_stale && !self.plan.is_rollback && self.withdrawn().next().is_some() {
            return self.start(TurnAction::Confirm);
        }

        let is_rollback_overdue = if self.plan.is_cut_off {
            self.clock.spent + self.clock.waited >= CUT_OFF_WITHDRAWAL_TIMEOUT
        } else {
            self.plan.is_rollback && self.clock.waited >= EXTENSION_MAX
        };
        if !is_rollback_overdue
            && self
                .withdrawn()
                .any(|service| self.is_withdrawal_pending(service))
        {
            return TurnAction::Wait;
        }

        if self.plan.needs_lock && !self.has_lock {
            return self.start(TurnAction::Report(TurnStage::Starting));
        }

        // Do not await the return of the services, because an announcement needs the cluster.
        if self.plan.is_cut_off {
            self.services.clear();
        }
        self.enter(TurnPhase::Replacing);
        TurnAction::Replace
    }

    fn is_withdrawal_pending(&self, service: &TrackedService) -> bool {
        let ignores_follower =
            service.status.follower.is_some() && !Rule::FollowersConfirm.applies();
        if ignores_follower || self.find_withdrawal_fault(service).is_some() {
            return false;
        }

        service.may_be_announced() || service.status.is_settling
    }

    /// Describes why `service` cannot be withdrawn, or returns `None` if there is no fault.
    fn find_withdrawal_fault(&self, service: &TrackedService) -> Option<String> {
        let key = &service.planned.key;
        // A follower is a hook that watches the service's key, such as a load balancer's. While it
        // is failing, it cannot confirm the withdrawal.
        if let Some(follower) = &service.status.follower
            && follower.is_failing
            && Rule::FollowersConfirm.applies()
        {
            return Some(format!(
                "cannot withdraw {key}, because {} is failing; repair that hook",
                follower.name
            ));
        }

        let is_ignored = service.may_be_announced() && self.clock.spent >= WITHDRAWAL_TIMEOUT;
        is_ignored.then(|| {
            format!(
                "the announcer of {key} has not withdrawn it; see its log, or set `withdraw: false`"
            )
        })
    }

    fn await_command(&mut self, observed: &Observation) -> TurnAction {
        match self.task {
            PhaseTask::Due(_) => self.start(TurnAction::RunCommand),
            PhaseTask::Running(_) if self.clock.spent >= self.plan.command_timeout => {
                TurnAction::Terminate
            }
            PhaseTask::Running(_) => TurnAction::Wait,
            PhaseTask::Succeeded if self.plan.reports_start => {
                self.enter(TurnPhase::Verifying);
                TurnAction::Report(TurnStage::Started)
            }
            PhaseTask::Succeeded => self.continue_with(TurnPhase::Verifying, observed),
            PhaseTask::Failed => TurnAction::End(TurnEnd::CommandFailed),
        }
    }

    fn await_verify(&mut self, observed: &Observation) -> TurnAction {
        if self.task == PhaseTask::Succeeded || !self.plan.has_verify {
            return self.begin_return(observed);
        }

        // End the turn if a newer change has arrived, but first give `verify` a short time to pass.
        // Without that grace period, no turn could succeed while the keys keep changing.
        if observed.has_newer_files && self.clock.spent + self.clock.waited >= REPEAT_PAUSE {
            return TurnAction::End(TurnEnd::Superseded);
        }
        if let Some(death) = self.find_death() {
            return TurnAction::End(death);
        }

        let is_late = self.clock.spent >= self.verify_limit();
        match self.task {
            PhaseTask::Running(_) if is_late => TurnAction::Terminate,
            _ if is_late => TurnAction::End(TurnEnd::VerifyFailed),
            PhaseTask::Failed => {
                // Let the pause grow, so that it adds only a fraction to the service's start.
                let pause = if self.is_withholding() {
                    (self.clock.spent / 20).clamp(WITHHELD_PAUSE_MIN, WITHHELD_PAUSE_MAX)
                } else {
                    REPEAT_PAUSE
                };
                self.task = PhaseTask::Due(self.now + pause);
                TurnAction::Wait
            }
            PhaseTask::Due(_) | PhaseTask::Running(_) | PhaseTask::Succeeded => {
                self.start(TurnAction::Verify)
            }
        }
    }

    fn begin_return(&mut self, observed: &Observation) -> TurnAction {
        self.has_verified = true;
        if !self.has_return() && observed.arrival.is_none() {
            return TurnAction::End(TurnEnd::Passed);
        }

        self.enter(TurnPhase::Returning);
        let may_end = self.plan.verifies_once && !self.plan.withholds;
        if may_end && self.judge_return(observed) == Ok(Some(TurnEnd::Passed)) {
            return TurnAction::End(TurnEnd::Passed);
        }

        self.task = PhaseTask::Due(self.now + REPEAT_PAUSE);
        TurnAction::Wait
    }

    fn await_return(&mut self, observed: &Observation) -> TurnAction {
        if self.task == PhaseTask::Failed {
            // `verify` passed earlier, but has now failed. If the cluster or the daemon was
            // recently unreachable, restart verification instead of failing the turn. `verify`
            // might have failed only because the service could not be announced.
            if self.has_recent_outage() {
                return self.continue_with(TurnPhase::Verifying, observed);
            }

            // Do the same if a backend's restart explains the failure. Excuse one failure for each
            // backend, so that a dead backend cannot make the turn endless.
            if self.excused_relapses < self.emptied_backends.len() {
                self.excused_relapses += 1;
                return self.continue_with(TurnPhase::Verifying, observed);
            }
            return TurnAction::End(TurnEnd::Relapsed(self.clock.spent + self.clock.waited));
        }

        let success = match self.judge_return(observed) {
            Ok(success) => success,
            Err(failure) => return TurnAction::End(failure),
        };
        if !self.plan.has_verify {
            return success.map_or(TurnAction::Wait, TurnAction::End);
        }

        match (self.task, success) {
            (PhaseTask::Running(start), _)
                if self.clock.spent >= start + self.plan.verify_timeout =>
            {
                TurnAction::Terminate
            }
            (PhaseTask::Running(_), _) => TurnAction::Wait,
            (PhaseTask::Succeeded, Some(success)) if self.is_last_verify => {
                TurnAction::End(success)
            }
            (PhaseTask::Succeeded, None) => {
                self.task = PhaseTask::Due(self.now + REPEAT_PAUSE);
                TurnAction::Wait
            }
            (_, success) => {
                self.is_last_verify = success.is_some();
                if self.is_last_verify {
                    self.task = PhaseTask::Due(self.now);
                }
                self.start(TurnAction::Verify)
            }
        }
    }

    /// Checks whether the services are announced again and the `healthy-for` period has passed.
    /// Returns:
    ///
    /// - `Ok(None)` to keep waiting.
    /// - `Ok(Some(_))` if the turn has succeeded, subject to a final run of `verify`.
    /// - `Err(_)` to end the turn at once.
    fn judge_return(&self, observed: &Observation) -> Result<Option<TurnEnd>, TurnEnd> {
        if let Some(Arrival::Refused(cause)) = &observed.arrival {
            return Err(TurnEnd::NotBack(Loss::Refused(cause.clone())));
        }
        if let Some(death) = self.find_death() {
            return Err(death);
        }

        let is_blind = self.delay == Some(Delay::Daemon);
        let missing = if is_blind {
            Some(String::from("the etcd of this host does not respond"))
        } else {
            self.find_missing()
        };
        let Some(missing) = missing else {
            if let Some(arrival) = &observed.arrival {
                return self.judge_arrival(arrival, observed).map_or(Ok(None), Err);
            }

            let are_back = self
                .services
                .iter()
                .all(|service| service.rate_return() == ReturnProgress::Complete);
            let is_over = are_back && self.clock.held >= self.plan.hold;
            return Ok(if is_over { Some(TurnEnd::Passed) } else { None });
        };
        if self.is_clock_paused() {
            return Ok(None);
        }

        let overdue = self.clock.spent.saturating_sub(self.plan.hold);
        if self.is_judged_by_verify() {
            let is_over = overdue >= self.plan.verify_timeout.min(ROLLBACK_RETURN_MAX)
                || observed.has_newer_files && overdue >= RETURN_GRACE;
            Ok(if is_over {
                Some(TurnEnd::PassedWithout(missing))
            } else {
                None
            })
        } else if overdue >= self.plan.verify_timeout {
            Err(TurnEnd::NotBack(Loss::Missing(missing)))
        } else if observed.has_newer_files && overdue >= RETURN_GRACE {
            Err(TurnEnd::Superseded)
        } else {
            Ok(None)
        }
    }

    /// Returns the end of the turn if it should stop waiting for a service's first announcement.
    fn judge_arrival(&self, arrival: &Arrival, observed: &Observation) -> Option<TurnEnd> {
        let overdue = self.clock.spent.saturating_sub(self.plan.hold);
        if overdue < self.plan.verify_timeout {
            let is_superseded = observed.has_newer_files && overdue >= RETURN_GRACE;
            return is_superseded.then_some(TurnEnd::Superseded);
        }

        let status = match arrival {
            Arrival::Pending(status) | Arrival::Refused(status) => status.clone(),
            Arrival::Disconnected => Delay::Cluster.to_string(),
        };
        Some(TurnEnd::NotBack(Loss::NotArrived(status)))
    }

    /// Returns whether passing `verify` is enough for the turn to succeed, even if a service stays
    /// unannounced.
    fn is_judged_by_verify(&self) -> bool {
        // Accept a rollback that passes `verify`, even if a service's announcement does not return.
        // Reporting a failure would only make the hook roll back again, which would not restore the
        // service.
        self.plan.is_rollback && self.plan.has_verify
    }

    fn find_death(&self) -> Option<TurnEnd> {
        if self.is_judged_by_verify() {
            return None;
        }

        let lost = self
            .services
            .iter()
            .find(|service| service.is_lost(self.plan.verify_timeout))?;
        Some(TurnEnd::NotBack(Loss::Died(lost.planned.key.clone())))
    }

    fn find_missing(&self) -> Option<String> {
        let is_late_rollback =
            self.is_judged_by_verify() && self.clock.spent >= ROLLBACK_RETURN_MAX;
        self.services
            .iter()
            .find_map(|service| match service.rate_return() {
                ReturnProgress::Missing(status) => {
                    Some(format!("{} is {status}", service.planned.key))
                }
                // An announcer that exits after each start would otherwise be settling for ever.
                ReturnProgress::Settling if is_late_rollback && service.lacks_announcer() => {
                    Some(format!("{} is not running", service.planned.key))
                }
                ReturnProgress::Complete | ReturnProgress::Settling => None,
            })
    }
}
