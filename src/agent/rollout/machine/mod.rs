//! Decides when a hook asks for its turn, applies a change, rolls back and reports. The caller passes in the current time.
//!
//! Two ordering rules make a crash harmless. The host persists the start of a change after it gets the turn and before it
//! touches a file. It releases the turn only after it has persisted the end of the change.

mod protocol;
mod queries;

use std::fmt::Display;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::Status;
use super::timer::Timer;
use crate::fleet::rollout::{
    HookFacts, ListedBlocker, Obstacle, Phase, QueueStatus, Request, RolloutStep, View,
};

/// The maximum wait for another host that should take its turn first. The wait is limited because
/// that host may be down.
pub(super) const PRECEDENCE_MAX: Duration = Duration::from_secs(30);

/// The interval for resending the last request, in case a restore has lost it or a watch has missed an update.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The hook settings that affect the rollout state machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    /// The number of hosts that may change at once. `None` without `rollout`, in which case the host does not coordinate.
    pub(crate) at_once: Option<u32>,
    pub(crate) recursive: bool,
}

/// The desired state of a host, and how the files on its disk compare with it.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) view: View,
    /// Whether the host's files match `view`, and no command is pending.
    pub(crate) is_current: bool,
    /// Whether the host has neither files nor a live service, and so needs no turn.
    pub(crate) is_new: bool,
    /// Whether rollback is enabled, and the hook has known-good files to restore.
    pub(crate) can_roll_back: bool,
}

/// An attempt to apply one version of the keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    view: View,
    is_new: bool,
    can_roll_back: bool,
}

/// The part of the rollout state machine that is saved to disk, so that it survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Progress {
    #[default]
    Settled,
    Changing(Attempt),
    /// The change has failed, and has not been rolled back.
    Failed {
        attempt: Attempt,
        reason: String,
    },
    /// The change has failed, and the host has its previous files. `phase` is `RolledBack` or `Rejected`.
    Undone {
        view: View,
        phase: Phase,
        reason: String,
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
    /// Install the target's files, run the command and verify, even if no file differs. Then call
    /// [`Machine::applied`].
    Apply,
    /// Restore the last known-good files, run the command and verify. Then call [`Machine::rolled_back`].
    RollBack,
    /// Sleep until the given time, if any, or until there is a different version of the keys to
    /// apply.
    Wait(Option<Instant>),
}

/// The result of [`Action::Apply`].
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Passed,
    /// The change failed before any file was replaced. Holds the reason.
    Untouched(String),
    /// A fault of the host, such as a full disk, stopped the change before any file was replaced.
    Unable(String),
    /// The services could not be withdrawn, so no file was touched. Holds the reason. This does not count as a failed
    /// change.
    Postponed(String),
    Failed(String),
    /// The change was abandoned for a newer version of the keys, which the host applies in the same
    /// turn.
    Superseded,
}

/// The host's side of a rollout.
#[derive(Debug)]
pub(crate) struct Machine {
    options: Options,
    target: Option<Target>,
    progress: Progress,
    /// The progress that is stored on disk, or `None` if a failed write has left it unknown.
    saved: Option<Progress>,
    save_error: Option<String>,
    /// The progress to restore if the pending change is cancelled before it is applied.
    before: Option<Progress>,
    /// The last successfully applied version of the keys, until it is reported to the cluster. It
    /// must be reported even if the keys have changed again, because the report releases the turn.
    passed: Option<View>,
    /// Whether the operator has asked to retry a failed change.
    is_retry_ordered: bool,
    /// The reason why the last change could not begin. It is cleared by the next request for a turn.
    inability: Option<String>,
    facts: HookFacts,
    /// The number of the latest `rollout wait` request that this hook has confirmed to the cluster.
    confirmed: u64,
    news: Option<QueueStatus>,
    seen: u64,
    /// The request that was sent and is awaiting its response.
    sent: Option<RolloutStep>,
    /// The last report that the cluster has accepted, and the time at which to resend it.
    reported: Option<(RolloutStep, Instant)>,
    /// The reason why the last request for a turn was refused, and the time of the first refusal of that kind.
    obstacle: Option<(Obstacle, Instant)>,
    /// The detailed reason why the last request for a turn was refused. Available from cluster version 6 on.
    blocker: Option<ListedBlocker>,
    /// The error message, if the last request to the cluster failed.
    error: Option<String>,
    saving: Timer,
    sending: Timer,
    asking: Timer,
    applying: Timer,
    rolling_back: Timer,
}

impl Attempt {
    fn to_undo(view: View) -> Self {
        Self {
            view,
            is_new: false,
            can_roll_back: true,
        }
    }
}

impl Progress {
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
        Self {
            options,
            target: None,
            progress: saved.clone(),
            saved: Some(saved),
            save_error: None,
            before: None,
            passed: None,
            is_retry_ordered: false,
            inability: None,
            facts: HookFacts::default(),
            confirmed: 0,
            news: None,
            seen: 0,
            sent: None,
            reported: None,
            obstacle: None,
            blocker: None,
            error: None,
            saving: Timer::default(),
            sending: Timer::default(),
            asking: Timer::default(),
            applying: Timer::default(),
            rolling_back: Timer::default(),
        }
    }

    /// Sets the state that the host should reach. Do not call this while an action is running:
    /// `target` says whether the files on disk are current, and the action may change them.
    pub(crate) fn observe(&mut self, target: Target) {
        if (self.target.as_ref()).is_some_and(|old| !old.view.is_like(&target.view)) {
            self.cancel();
            self.applying = Timer::default();
            self.is_retry_ordered = false;
            if !matches!(self.obstacle, Some((Obstacle::Precedence { .. }, _))) {
                self.obstacle = None;
            }
        }

        let is_same = |old: &Target| {
            (&old.view.state, &old.view.content, old.is_new)
                == (&target.view.state, &target.view.content, target.is_new)
        };
        // If the rollout is halted, request a turn again even if the values are unchanged. The halt may not apply to
        // the same values at a newer index.
        let is_halted = matches!(self.obstacle, Some((Obstacle::Halted { .. }, _)));
        if self.news.is_some() && (is_halted || !self.target.as_ref().is_some_and(is_same)) {
            self.asking = Timer::default();
        }

        self.target = Some(target);
    }

    /// Discards the pending rendering while the hook is paused because its cluster was replaced. In
    /// a rollout, the host then reports that it has applied no keys, unless it has an unfinished
    /// change.
    pub(crate) fn hold(&mut self) {
        self.cancel();
        self.obstacle = None;
        self.passed = None;

        let reports = self.options.at_once.is_some() && self.progress.unfinished().is_none();
        self.target = reports.then(|| Target {
            view: View::none(),
            is_current: true,
            is_new: false,
            can_roll_back: false,
        });
    }

    /// Resets the retry backoff. Without `rollout`, this also retries a change that was rolled back.
    pub(crate) fn retry(&mut self) {
        self.applying = Timer::default();
        self.rolling_back = Timer::default();
        self.is_retry_ordered = true;
    }

    /// Repeats a completed rollback, because another program has changed the files since.
    ///
    /// Does nothing if the hook sets `rollout`, because the host no longer has a turn.
    pub(crate) fn repair_rollback(&mut self) {
        if let Progress::Undone {
            view,
            phase: Phase::RolledBack,
            reason,
            ..
        } = &self.progress
            && self.options.at_once.is_none()
        {
            self.fail(Attempt::to_undo(view.clone()), reason.clone());
        }
    }

    /// Schedules the rollback of a change that a crash interrupted, if the keys cannot be read now.
    /// This recovers from a change that has disconnected the host from the cluster. The change is
    /// retried later.
    ///
    /// Does nothing if the hook sets `rollout`, because an operator may have released the turn.
    pub(crate) fn undo_interrupted(&mut self) {
        if matches!(&self.progress, Progress::Changing(attempt) if attempt.can_roll_back)
            && self.options.at_once.is_none()
            && self.target.is_none()
        {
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
    pub(crate) fn retry_delay(&self) -> Duration {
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

        let is_broken = matches!(self.progress, Progress::Failed { .. });
        // Wait until the progress is saved. A full disk could block that indefinitely, so continue
        // in two cases: to report and roll back a failed change, and to release the turn for a
        // change that cannot begin.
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
            return Some(Action::RollBack);
        }

        if has_report || !is_saved {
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

        if self.has_rolled_back(&target.view) && !self.is_retry_ordered {
            return None;
        }
        self.begin();
        self.decide(now, wake)
    }

    /// Returns whether the hook may retry because it has never succeeded on this host. This
    /// requires cluster version 5 or later, which is the case if the cluster has sent a queue
    /// status (`news`).
    fn may_retry_first_apply(&self) -> bool {
        self.facts.has_never_passed && self.news.is_some()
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

    /// Starts an attempt to apply `self.target`, the latest rendering of the keys.
    fn begin(&mut self) {
        let Some(target) = &self.target else {
            return;
        };

        // When retrying a hook that has never succeeded, allow a rollback if the previous attempt
        // allowed one. `target.can_roll_back` is unreliable here, because the failed attempt may
        // have stopped a service that was working before.
        let was_live = self.may_retry_first_apply()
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
        };

        let changing = Progress::Changing(attempt);
        self.before = Some(std::mem::replace(&mut self.progress, changing));
        self.obstacle = None;
        self.is_retry_ordered = false;
    }

    /// Undoes [`Machine::begin`] by restoring the earlier `progress`. Does nothing once the change
    /// has been applied.
    fn cancel(&mut self) {
        if let Some(before) = self.before.take() {
            self.progress = before;
        }
    }

    /// Records the result of [`Action::Save`].
    pub(crate) fn saved(&mut self, result: Result<(), impl Display>, now: Instant) {
        self.saved = result.is_ok().then(|| self.progress.clone());
        self.save_error = result.err().map(|error| error.to_string());

        if self.saved.is_some() {
            self.saving = Timer::default();
        } else {
            self.saving.back_off(now);
            let is_fresh_change = self
                .before
                .as_ref()
                .is_some_and(|before| before.unfinished().is_none());
            if self.news.is_some() && is_fresh_change {
                self.inability.clone_from(&self.save_error);
                self.applying.back_off(now);
            }
            self.cancel();
        }
    }

    /// Records the result of [`Action::Apply`].
    pub(crate) fn applied(&mut self, outcome: Outcome, now: Instant) {
        let (Some(before), Progress::Changing(attempt)) = (self.before.take(), &self.progress)
        else {
            return;
        };

        let attempt = attempt.clone();
        match outcome {
            Outcome::Passed => {
                self.progress = Progress::Settled;
                self.facts.has_never_passed = false;
                self.applying = Timer::default();
                self.passed = Some(attempt.view);
                if let Some(target) = &mut self.target {
                    target.is_current = true;
                    target.is_new = false;
                }
                return;
            }
            Outcome::Superseded => return,
            Outcome::Postponed(reason) => {
                // Release the turn by setting `inability`, which is then reported to the cluster.
                // Keep the turn if an earlier change is unfinished, because that change still needs
                // it.
                if before.unfinished().is_none() {
                    self.inability = Some(reason);
                }
                self.progress = before;
            }
            Outcome::Unable(reason) if before.unfinished().is_none() && self.news.is_some() => {
                self.progress = before;
                self.inability = Some(reason);
            }
            Outcome::Untouched(reason) | Outcome::Unable(reason)
                if before.unfinished().is_none() =>
            {
                self.undo(attempt.view, Phase::Rejected, reason);
            }
            Outcome::Untouched(reason) | Outcome::Unable(reason) | Outcome::Failed(reason) => {
                self.fail(attempt, reason)
            }
        }

        self.applying.back_off(now);
    }

    /// Records the result of [`Action::RollBack`].
    pub(crate) fn rolled_back(&mut self, result: Result<(), impl Display>, now: Instant) {
        let Progress::Failed { attempt, reason } = &mut self.progress else {
            return;
        };
        if let Some(target) = &mut self.target {
            target.is_current = false;
        }

        const MARK: &str = "; the rollback failed: ";
        reason.truncate(reason.find(MARK).unwrap_or(reason.len()));
        if let Err(error) = result {
            *reason = format!("{reason}{MARK}{error}");
            self.rolling_back.back_off(now);
        } else {
            let view = attempt.view.clone();
            let reason = reason.clone();
            self.undo(view, Phase::RolledBack, reason);

            // Keep the backoff if the hook has never succeeded on this host. Such a failure does
            // not always halt the rollout, so without a backoff the hook would retry in a tight
            // loop.
            self.applying = if self.may_retry_first_apply() {
                Timer {
                    at: Some(now + self.retry_delay()),
                    ..self.applying
                }
            } else {
                Timer::default()
            };
        }
    }

    fn fail(&mut self, attempt: Attempt, reason: String) {
        self.progress = Progress::Failed { attempt, reason };
        self.rolling_back = Timer::default();
    }

    fn undo(&mut self, view: View, phase: Phase, reason: String) {
        self.progress = Progress::Undone {
            view,
            phase,
            reason,
            is_reported: false,
        };
    }

    /// Returns the state of the hook for its status line.
    pub(crate) fn status(&self) -> Status {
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
