//! Decides when a hook asks for its turn, applies a change, rolls back and reports. The caller
//! passes in the current time.
//!
//! Two ordering rules make a crash harmless:
//!
//! - After getting the turn, the host records on disk that the change has started. Only then does
//!   it touch a file.
//! - The host records on disk that the change has ended before it releases the turn.

mod doubt;
mod protocol;
mod queries;

use std::fmt::Display;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use oxetcd_fleet::rollout::{
    FailureCause, HookFacts, ListedBlocker, Obstacle, Phase, QueueStatus, Request, RolloutStep,
    View,
};

use super::Status;
use super::timer::RetryTimer;

/// The maximum wait for another host that should take its turn first. The wait is limited because
/// that host may be down.
pub(super) const PRECEDENCE_MAX: Duration = Duration::from_secs(30);

/// The interval for resending the hook's last rollout request. Resending recovers from a cluster
/// restore that lost the request, and from a missed status update.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The ratio of the first pause after a futile withdrawal to the duration of that turn.
const WITHDRAWAL_PAUSE_FACTOR: u32 = 3;

/// The bounds of that first pause. Even a short withdrawal makes every working balancer reload twice.
const WITHDRAWAL_PAUSE_MIN: Duration = Duration::from_secs(5);
const WITHDRAWAL_PAUSE_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The number of hosts that may apply a change at once. `None` if the hook has no `rollout`
    /// setting, and so does not take turns.
    pub at_once: Option<u32>,
    pub recursive: bool,
}

/// The version of the keys that a host should apply, and the current state of the hook's files on
/// that host.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) view: View,
    /// Whether the host's files match `view`, and no command is pending.
    pub(crate) is_current: bool,
    /// Whether the hook's output files do not exist yet and its service is not running. A change
    /// then disrupts nothing, so the host needs no turn.
    pub(crate) is_new: bool,
    /// Whether rollback is enabled, and the hook has known-good files to restore.
    pub(crate) can_roll_back: bool,
    /// Whether a retry of the first run keeps its files, although the failed attempt has removed them.
    pub(crate) keeps_first_files: bool,
}

/// An attempt to apply one version of the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    view: View,
    is_new: bool,
    can_roll_back: bool,
    /// Whether the host has returned the turn of this attempt, and so needs a new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_returned_turn: bool,
}

/// The part of the rollout state machine that is saved to disk, so that it survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress {
    #[default]
    Settled,
    Changing(Attempt),
    /// The change has failed, and has not been rolled back.
    Failed {
        attempt: Attempt,
        reason: String,
        /// The type of the failure. An old state file lacks it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<FailureCause>,
    },
    /// The change has failed, and the host has its previous files. `phase` is `RolledBack` if the
    /// files were restored, or `Rejected` if they were never replaced.
    Undone {
        view: View,
        phase: Phase,
        reason: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<FailureCause>,
        is_reported: bool,
    },
}

/// The next action that the caller must perform. After every action except `Wait`, the caller
/// reports the result to the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "an action is carried out at once, and never stored"
)]
pub(crate) enum Action {
    /// Persist this progress, then call [`Machine::saved`].
    Save(Progress),
    /// Send this request, then call [`Machine::responded`], even if the request fails.
    Send(Request),
    /// Install the newly rendered files, and run the hook's command and `verify`, even if no file
    /// has changed. Then call [`Machine::applied`].
    Apply,
    /// Restore the last known-good files, run the command and verify. Then call [`Machine::rolled_back`].
    RollBack,
    /// Sleep until the given time, if any, or until there is a different version of the keys to
    /// apply.
    Wait(Option<Instant>),
}

/// The action that a host takes while its change must wait for another hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deferral {
    /// Restore the files from before the superseded change, which does not count as failed.
    RollBack,
    ReturnTurn,
    /// Tell the cluster of the wait once, because its response names the last good keys.
    Register,
    Wait,
}

/// The result of an attempt to apply a change on this host ([`Action::Apply`]).
#[derive(Clone, Debug)]
pub enum TrialOutcome {
    Passed,
    /// The change failed before any file was replaced. Holds the reason.
    Untouched(String),
    /// A fault of the host, such as a full disk, stopped the change before any file was replaced.
    Unable(String),
    /// The change must be retried later, for example because the services could not be withdrawn.
    /// Holds the reason. This does not count as a failed change.
    Postponed(String),
    Failed(String),
    /// The change was abandoned for a newer version of the keys. If it has replaced files, the host
    /// applies that version in the same turn, unless that version must wait for another hook.
    Superseded,
}

/// The state machine that decides when a hook on this host requests a turn, applies a change or
/// rolls back.
#[derive(Debug, Default)]
pub struct Machine {
    options: Options,
    target: Option<Target>,
    /// The real version of the keys, while `target` continues a change from before the hook took turns.
    inherited: Option<View>,
    progress: Progress,
    /// The progress that is stored on disk, or `None` if a failed write has left it unknown.
    saved: Option<Progress>,
    save_error: Option<String>,
    /// The progress to restore if the pending change is cancelled before it is applied.
    before: Option<Progress>,
    /// The version of the keys that this host has applied successfully, but not yet reported to the
    /// cluster. Reporting it ends the host's turn, so the report is needed even if the keys have
    /// changed since.
    passed: Option<View>,
    /// Whether the host tries the last failed change again by itself, even after its rollback.
    retries_rolled_back: bool,
    /// Whether the operator has asked to retry a failed change.
    is_retry_ordered: bool,
    deferral: Option<Deferral>,
    /// The reason why the last change could not begin. It is cleared by the next request for a turn.
    inability: Option<String>,
    /// Whether that reason is a fault of this host, and not a wait for others.
    has_own_fault: bool,
    /// The time at which the cluster granted the latest turn.
    granted_at: Option<Instant>,
    /// Whether the last failure is withheld, because the change may not have caused it.
    is_failure_in_doubt: bool,
    facts: HookFacts,
    /// The last `QueueStatus::probe` that this hook has acknowledged. `etcdctl rollout wait` raises
    /// that number to make hosts reread their hook files and keys.
    confirmed: u64,
    queue_status: Option<QueueStatus>,
    seen: u64,
    /// The request that is in flight to the cluster.
    sent: Option<RolloutStep>,
    /// The last report that the cluster has accepted, and the time at which to resend it.
    reported: Option<(RolloutStep, Instant)>,
    /// The reason why the last request for a turn was refused, and the start time of the wait. The
    /// time is reset when the kind of reason or the blocking host changes.
    obstacle: Option<(Obstacle, Instant)>,
    /// The detailed reason why the last request for a turn was refused.
    blocker: Option<ListedBlocker>,
    /// The error message, if the last request to the cluster failed.
    error: Option<String>,
    saving: RetryTimer,
    sending: RetryTimer,
    asking: RetryTimer,
    applying: RetryTimer,
    rolling_back: RetryTimer,
}

impl TrialOutcome {
    pub(crate) fn is_failure(&self) -> bool {
        matches!(self, Self::Untouched(_) | Self::Unable(_) | Self::Failed(_))
    }
}

impl Attempt {
    fn to_undo(view: View) -> Self {
        Self {
            view,
            is_new: false,
            can_roll_back: true,
            has_returned_turn: false,
        }
    }
}

impl Progress {
    /// Corrects the progress while no change is running, as when the hook starts.
    pub fn recover(&mut self, is_command_pending: bool) {
        // If an interrupted change has no pending command, it either touched no file or has already
        // succeeded. Mark it as finished. Running it again would be unsafe, because the host might
        // no longer hold its turn.
        if !is_command_pending && matches!(self, Self::Changing(_)) {
            *self = Self::Settled;
        }
    }

    /// Returns the attempt that is in progress, or that has failed and is not rolled back yet.
    fn unfinished(&self) -> Option<&Attempt> {
        match self {
            Self::Changing(attempt) | Self::Failed { attempt, .. } => Some(attempt),
            Self::Settled | Self::Undone { .. } => None,
        }
    }
}

impl Machine {
    /// Creates the state machine, resuming from the progress that the hook last saved to disk.
    pub(crate) fn new(options: Options, saved: Progress) -> Self {
        // Only a hook that takes turns has a digest of its keys, without which the cluster would refuse
        // every step about a change. `observe` supplies the digest for a change that was rolled back.
        let mut progress = saved.clone();
        match &mut progress {
            Progress::Undone { view, phase, .. } => {
                if options.at_once.is_some() && view.state.is_empty() && *phase != Phase::RolledBack
                {
                    progress = Progress::Settled;
                }
            }
            Progress::Changing(attempt) | Progress::Failed { attempt, .. } => {
                let state = &mut attempt.view.state;
                if options.at_once.is_some() && state.is_empty() {
                    View::UNKNOWN.clone_into(state);
                } else if options.at_once.is_none() && state == View::UNKNOWN {
                    state.clear();
                }
            }
            Progress::Settled => {}
        }

        Self {
            options,
            progress,
            saved: Some(saved),
            ..Self::default()
        }
    }

    /// Sets the state that the host should reach.
    ///
    /// Do not call this while an action is running. `target` also describes the hook's current
    /// files, and would be stale if the action changed them.
    pub(crate) fn observe(&mut self, mut target: Target) {
        self.carry_over_rollback(&target.view);
        self.continue_inherited(&mut target.view);
        if (self.target.as_ref()).is_some_and(|old| !old.view.is_like(&target.view)) {
            self.cancel();
            self.applying = RetryTimer::default();
            self.is_retry_ordered = false;
            if !matches!(self.obstacle, Some((Obstacle::Precedence { .. }, _))) {
                self.obstacle = None;
            }
        }

        let is_same = |old: &Target| {
            (&old.view.state, &old.view.content, old.is_new)
                == (&target.view.state, &target.view.content, target.is_new)
        };
        // During a halt, even an identical `target` is worth a new request. The keys may have
        // changed and changed back, which ends the halt.
        let is_halted = matches!(self.obstacle, Some((Obstacle::Halted { .. }, _)));
        if self.queue_status.is_some() && (is_halted || !self.target.as_ref().is_some_and(is_same))
        {
            // Clear the retry delay, so that the host can request a turn for the new target at
            // once.
            self.asking = RetryTimer::default();
        }

        self.target = Some(target);
    }

    /// Makes a rollback from before the hook gained or lost its turns refer to `present`, if that has the
    /// same files. The host would otherwise try the failed change again.
    fn carry_over_rollback(&mut self, present: &View) {
        let Progress::Undone {
            view, is_reported, ..
        } = &mut self.progress
        else {
            return;
        };
        if view.state.is_empty() == present.state.is_empty() {
            return;
        }

        if view.content == present.content {
            view.clone_from(present);
            *is_reported = false;
        } else {
            self.progress = Progress::Settled;
        }
    }

    /// Takes over a change that has installed the files of `view` without a turn, and has not passed.
    pub(crate) fn inherit(&mut self, mut view: View) {
        if self.progress != Progress::Settled {
            return;
        }

        View::UNKNOWN.clone_into(&mut view.state);
        self.progress = Progress::Changing(Attempt {
            can_roll_back: false,
            ..Attempt::to_undo(view)
        });
    }

    /// Replaces `wanted` by the version of a change from before the hook took turns, until the keys or
    /// the files change. The host then keeps retrying that change, and its failures halt no rollout.
    fn continue_inherited(&mut self, wanted: &mut View) {
        let Some(attempt) = self.progress.unfinished() else {
            return;
        };
        if !attempt.view.predates_turns() || attempt.can_roll_back {
            return;
        }

        let known = self.inherited.get_or_insert_with(|| wanted.clone());
        if known.has_values_of(wanted) && attempt.view.content == wanted.content {
            *known = std::mem::replace(wanted, attempt.view.clone());
        }
    }

    /// Stops applying keys. Called when the hook finds itself connected to a new cluster that lacks
    /// the watched keys.
    pub(crate) fn hold(&mut self) {
        self.cancel();
        self.obstacle = None;
        self.passed = None;

        // If the hook has `rollout`, set a placeholder target. The host then reports to the new
        // cluster that it has applied no keys.
        //
        // Set no target while a change is unfinished, because the host would request a turn to
        // apply the placeholder.
        let reports = self.options.at_once.is_some() && self.progress.unfinished().is_none();
        self.target = reports.then(|| Target {
            view: View::none(),
            is_current: true,
            is_new: false,
            can_roll_back: false,
            keeps_first_files: false,
        });
    }

    /// Sets whether the next change must wait for another hook. Reports and rollbacks continue.
    pub(crate) fn defer(&mut self, deferral: Option<Deferral>, is_command_pending: bool) {
        self.deferral = deferral;
        if deferral.is_none() {
            return;
        }

        // A superseded change that has replaced no file leaves nothing to finish.
        self.progress.recover(is_command_pending);

        // A deferred hook stops asking, so it would not learn that the other host has had its turn.
        // End that wait, or the next request would be overdue and could skip a working host.
        if matches!(self.obstacle, Some((Obstacle::Precedence { .. }, _))) {
            self.obstacle = None;
        }
    }

    /// Handles an operator's request to retry now, by resetting the backoff.
    pub(crate) fn retry(&mut self) {
        self.applying = RetryTimer::default();
        self.rolling_back = RetryTimer::default();
        // Allow another attempt at a change that was rolled back. A hook with `rollout` ignores
        // this flag, because the cluster decides whether that hook retries.
        self.is_retry_ordered = true;
    }

    /// Ends the delay before the next attempt to recover from a failed change.
    pub(crate) fn hasten_recovery(&mut self) {
        if self.is_broken() {
            self.applying.at = None;
            self.rolling_back.at = None;
        }
    }

    /// Sets whether the host tries a change that it has rolled back again, with growing delays.
    pub(crate) fn retry_rolled_back(&mut self, retries: bool) {
        self.retries_rolled_back = retries;
    }

    /// Schedules a completed rollback to run again. Call this if another program has changed the
    /// restored files.
    ///
    /// Does nothing if the hook has the `rollout` setting. Such a hook can roll back only during
    /// its turn, which has already ended.
    pub(crate) fn repair_rollback(&mut self) {
        if let Progress::Undone {
            view,
            phase: Phase::RolledBack,
            reason,
            ..
        } = &self.progress
            && self.options.at_once.is_none()
        {
            let cause = self.find_cause();
            self.fail(Attempt::to_undo(view.clone()), reason.clone());
            self.set_cause(cause);
        }
    }

    /// Schedules a rollback of a change that a crash interrupted. The change is retried later.
    ///
    /// Call this if the hook cannot read its keys, because the half-applied change might have cut
    /// the host off from the cluster.
    pub(crate) fn undo_interrupted(&mut self) {
        // Do not roll back if the hook takes part in a rollout (`at_once` is set). Such a rollback
        // needs a turn, and an operator could have revoked this host's turn since the crash.
        if self.can_restore_files() && self.options.at_once.is_none() && self.target.is_none() {
            let reason = String::from("interrupted, and the keys cannot be read");
            self.fail(Attempt::to_undo(View::default()), reason);
        }
    }

    /// Abandons the current change, because the hook is removed or replaced. Rolls back if files were already touched.
    pub(crate) fn abandon(&mut self) {
        self.cancel();

        if let Progress::Changing(attempt) = &self.progress
            && attempt.can_roll_back
        {
            self.fail(
                attempt.clone(),
                String::from("interrupted, and then the hook was removed or replaced"),
            );
        }
    }

    /// Returns whether an unfinished or failed change still needs its first rollback attempt.
    pub(crate) fn owes_rollback(&self) -> bool {
        match &self.progress {
            Progress::Changing(attempt) => attempt.can_roll_back && self.before.is_none(),
            Progress::Failed { attempt, .. } => {
                attempt.can_roll_back && self.rolling_back.failures == 0
            }
            Progress::Settled | Progress::Undone { .. } => false,
        }
    }

    /// Returns the delay before the next attempt, should the current change fail.
    pub fn retry_delay(&self) -> Duration {
        self.applying.next_delay()
    }

    /// Returns the caller's next action, or `Wait` if nothing is due at `now`.
    pub(crate) fn next(&mut self, now: Instant) -> Action {
        let mut wake = None;
        let action = self.decide(now, &mut wake);
        action.unwrap_or(Action::Wait(wake))
    }

    fn decide(&mut self, now: Instant, wake: &mut Option<Instant>) -> Option<Action> {
        let is_saved = self.saved.as_ref() == Some(&self.progress);
        if !is_saved && self.saving.is_due(now, wake) {
            return Some(Action::Save(self.progress.clone()));
        }

        let is_broken = self.is_broken();
        // Do nothing else until the progress is on disk. There are two exceptions, because saving
        // may never succeed on a full disk:
        //
        // - A failed change must still be reported and rolled back.
        // - A host that cannot begin the change must still release its turn.
        if !is_saved && !is_broken && self.inability.is_none() {
            return None;
        }
        if self.before.is_some() {
            return Some(Action::Apply);
        }

        let report = self.find_due_report(now, wake);
        let has_report = report.is_some();
        if let Some(action) = report.and_then(|step| self.send(step, now, wake)) {
            return Some(action);
        }

        let can_roll_back = self
            .progress
            .unfinished()
            .is_some_and(|attempt| attempt.can_roll_back);
        // Do not retry a rollback on a drained host, because an operator may have stopped the service to repair it.
        let is_left_alone = self.is_drained() && self.rolling_back.failures > 0;
        if is_broken && can_roll_back && !is_left_alone && self.rolling_back.is_due(now, wake) {
            if self.drop_forbidden_rollback() {
                return self.decide(now, wake);
            }
            return Some(Action::RollBack);
        }

        if has_report || !is_saved || self.is_failure_in_doubt {
            return None;
        }

        let target = self.target.clone()?;
        if target.is_current && self.progress.unfinished().is_none() {
            self.obstacle = None;
            self.is_retry_ordered = false;
            self.inability = None;
            let was_settled = std::mem::take(&mut self.progress) == Progress::Settled;
            if was_settled {
                return None;
            }
            return self.decide(now, wake);
        }

        match self.deferral {
            Some(Deferral::RollBack) => return Some(Action::RollBack),
            Some(Deferral::Register) if self.reported.is_some() => return None,
            Some(Deferral::ReturnTurn | Deferral::Register) => {
                // A later rollback would restart the service without a turn. Save that first.
                if let Progress::Changing(attempt) = &mut self.progress
                    && !attempt.has_returned_turn
                {
                    attempt.has_returned_turn = true;
                    attempt.can_roll_back = false;
                    return self.decide(now, wake);
                }

                let step = RolloutStep::Unable {
                    view: target.view,
                    reason: String::from("it waits for another hook"),
                };
                return self.send(step, now, wake);
            }
            Some(Deferral::Wait) => return None,
            None => {}
        }

        if !self.applying.is_due(now, wake) {
            return None;
        }
        if self.options.at_once.is_some() {
            let step = self.ask(&target, now);
            if !self.asking.is_due(now, wake) {
                return None;
            }
            return self.send(step, now, wake);
        }

        let may_retry = self.is_retry_ordered || self.retries_rolled_back;
        if self.has_rolled_back(&target.view) && !may_retry {
            return None;
        }
        self.begin();
        self.decide(now, wake)
    }

    /// Returns whether the hook should give up its turn after a failure, and retry in a new turn.
    /// Only a hook that has never succeeded on this host does so.
    fn may_retry_first_apply(&self) -> bool {
        // A client's hook has no turn to give up, and no queue status.
        self.facts.has_never_passed && self.queue_status.is_some()
    }

    /// Returns whether applying `wanted` has failed, and the host has rolled back or is trying to.
    fn has_rolled_back(&self, wanted: &View) -> bool {
        match &self.progress {
            Progress::Failed { attempt, .. } => {
                attempt.can_roll_back && attempt.view.is_like(wanted)
            }
            Progress::Undone { view, phase, .. } => {
                *phase == Phase::RolledBack && view.is_like(wanted)
            }
            Progress::Settled | Progress::Changing(_) => false,
        }
    }

    /// Starts an attempt to apply the version of the keys in `self.target`. Does nothing if there
    /// is no target.
    fn begin(&mut self) {
        let Some(target) = &self.target else {
            return;
        };

        // When retrying a hook's first run, inherit `can_roll_back` from the failed attempt. A
        // first run can normally roll back only if the service is running, and the failed attempt
        // might have stopped the service.
        let was_live = self.may_retry_first_apply()
            && !target.keeps_first_files
            && self
                .progress
                .unfinished()
                .is_some_and(|earlier| earlier.can_roll_back);
        let attempt = Attempt {
            view: target.view.clone(),
            is_new: self
                .progress
                .unfinished()
                .map_or(target.is_new, |earlier| earlier.is_new),
            can_roll_back: target.can_roll_back || was_live,
            has_returned_turn: false,
        };

        let changing = Progress::Changing(attempt);
        self.before = Some(std::mem::replace(&mut self.progress, changing));
        self.obstacle = None;
        self.is_retry_ordered = false;
    }

    /// Cancels a change that has begun but is not applied yet, by restoring the `progress` from
    /// before [`Machine::begin`].
    pub(crate) fn cancel(&mut self) {
        if let Some(before) = self.before.take() {
            self.progress = before;
        }
    }

    /// Records the result of persisting the progress, as requested by [`Action::Save`].
    pub(crate) fn saved(&mut self, result: Result<(), impl Display>, now: Instant) {
        self.saved = result.is_ok().then(|| self.progress.clone());
        self.save_error = result.err().map(|error| error.to_string());

        if self.saved.is_some() {
            self.saving = RetryTimer::default();
        } else {
            self.saving.back_off(now);
            if self.queue_status.is_some() && self.has_fresh_turn() {
                self.inability.clone_from(&self.save_error);
                self.has_own_fault = true;
                self.applying.back_off(now);
            }
            self.cancel();
        }
    }

    /// Records the result of [`Action::Apply`].
    pub(crate) fn applied(&mut self, outcome: TrialOutcome, now: Instant) {
        let (Some(before), Progress::Changing(attempt)) = (self.before.take(), &self.progress)
        else {
            return;
        };

        let attempt = attempt.clone();
        self.has_own_fault = matches!(outcome, TrialOutcome::Unable(_));
        match outcome {
            TrialOutcome::Passed => {
                self.progress = Progress::Settled;
                self.facts.has_never_passed = false;
                self.applying = RetryTimer::default();
                self.passed = Some(attempt.view);
                if let Some(target) = &mut self.target {
                    target.is_current = true;
                    target.is_new = false;
                }
                return;
            }
            TrialOutcome::Superseded => return,
            TrialOutcome::Postponed(reason) => {
                // Give up the turn by setting `inability`, which tells the cluster that this host
                // cannot begin a change. Keep the turn if an earlier, unfinished change still needs
                // it.
                if before.unfinished().is_none() {
                    self.inability = Some(reason);
                }
                self.progress = before;
            }
            TrialOutcome::Unable(reason)
                if before.unfinished().is_none() && self.queue_status.is_some() =>
            {
                self.progress = before;
                self.inability = Some(reason);
            }
            TrialOutcome::Untouched(reason) | TrialOutcome::Unable(reason)
                if before.unfinished().is_none() =>
            {
                self.undo(attempt.view, Phase::Rejected, reason);
            }
            TrialOutcome::Untouched(reason)
            | TrialOutcome::Unable(reason)
            | TrialOutcome::Failed(reason) => self.fail(attempt, reason),
        }

        self.applying.back_off(now);
    }

    /// Prolongs the pause after a turn that was postponed during the withdrawal of its instances.
    pub(crate) fn pause_after_withdrawal(&mut self, now: Instant) {
        let Some(granted_at) = self.granted_at else {
            return;
        };

        let first = now.duration_since(granted_at) * WITHDRAWAL_PAUSE_FACTOR;
        let first = first.clamp(WITHDRAWAL_PAUSE_MIN, WITHDRAWAL_PAUSE_MAX);
        self.applying.prolong(first, now);
    }

    /// Keeps the files of the running change in place even if it fails.
    pub(crate) fn forgo_rollback(&mut self) {
        if let Progress::Changing(attempt) = &mut self.progress {
            attempt.can_roll_back = false;
        }
    }

    /// Fails the change without a turn. Call this only if [`Machine::can_reject`] allows it.
    pub(crate) fn reject(&mut self, reason: String, now: Instant) {
        if let Some(target) = &self.target {
            self.undo(target.view.clone(), Phase::Rejected, reason);
            self.applying.back_off(now);
        }
    }

    /// Records the result of [`Action::RollBack`].
    pub(crate) fn rolled_back(&mut self, result: Result<(), impl Display>, now: Instant) {
        if let Some(target) = &mut self.target {
            target.is_current = false;
        }

        // A superseded change has not failed. If its rollback fails, only the newer keys finish it.
        if self.is_interrupted() {
            self.forgo_rollback();
            self.progress.recover(result.is_err());
            return;
        }

        let cause = self.find_cause();
        let Progress::Failed {
            attempt, reason, ..
        } = &mut self.progress
        else {
            return;
        };

        const MARK: &str = "; the rollback failed: ";
        reason.truncate(reason.find(MARK).unwrap_or(reason.len()));
        if let Err(error) = result {
            *reason = format!("{reason}{MARK}{error}");
            self.rolling_back.back_off(now);
        } else {
            let view = attempt.view.clone();
            let reason = reason.clone();
            self.undo(view, Phase::RolledBack, reason);
            self.set_cause(cause);

            // Keep the retry backoff for a hook that has never succeeded on this host. Its failure
            // does not always halt the rollout, so it could otherwise retry in a tight loop.
            self.applying = if self.may_retry_first_apply() || self.retries_rolled_back {
                RetryTimer {
                    at: Some(now + self.retry_delay()),
                    ..self.applying
                }
            } else {
                RetryTimer::default()
            };
        }
    }

    /// Records the type of the failure that has just occurred.
    pub(crate) fn set_cause(&mut self, new: FailureCause) {
        if let Progress::Failed { cause, .. } | Progress::Undone { cause, .. } = &mut self.progress
        {
            *cause = Some(new);
        }
    }

    fn fail(&mut self, attempt: Attempt, reason: String) {
        self.progress = Progress::Failed {
            attempt,
            reason,
            cause: Some(FailureCause::default()),
        };
        self.rolling_back = RetryTimer::default();
    }

    fn undo(&mut self, view: View, phase: Phase, reason: String) {
        self.progress = Progress::Undone {
            view,
            phase,
            reason,
            cause: Some(FailureCause::default()),
            is_reported: false,
        };
    }

    /// Returns the state of the hook for its status line.
    pub fn status(&self) -> Status {
        let target = self.target.as_ref();
        let is_current = target.is_some_and(|target| target.is_current);
        let is_wanted =
            |view: &View| !is_current && target.is_none_or(|target| target.view.is_like(view));

        match (
            &self.progress,
            self.find_inability(),
            &self.error,
            &self.obstacle,
        ) {
            (Progress::Failed { reason, .. }, ..) | (_, Some(reason), ..) => {
                Status::Failed(reason.clone())
            }
            (
                Progress::Undone {
                    view,
                    phase,
                    reason,
                    ..
                },
                ..,
            ) if is_wanted(view) => {
                if *phase == Phase::RolledBack {
                    Status::RolledBack(reason.clone())
                } else {
                    Status::Rejected(reason.clone())
                }
            }
            (Progress::Settled, ..) if is_current && self.reported.is_some() => Status::UpToDate,
            (_, _, Some(error), _) => Status::Unreachable(error.clone()),
            (Progress::Settled | Progress::Undone { .. }, ..) if is_current => Status::UpToDate,
            (.., Some((obstacle, _))) => Status::Waiting(obstacle.clone()),
            (.., None) => Status::Changing,
        }
    }
}
