//! The decisions of one hook on one host: when to ask for a turn, apply, roll back and report. The time is a parameter.
//!
//! Two orders keep a crash harmless. The host records on its disk that it is changing after it has got the turn and before it
//! touches a file; and it gives the turn back only after its disk says that the change is over.

mod protocol;
mod queries;

use std::fmt::Display;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::Status;
use super::timer::Timer;
use crate::fleet::rollout::{
    HookFacts, ListedBlocker, Obstacle, Phase, Request, RolloutStep, TurnNews, View,
};

/// The longest wait for a host that goes first. It may be down.
pub(super) const PRECEDENCE_MAX: Duration = Duration::from_secs(30);

/// The interval at which a step is repeated, since a restore may have lost it, or a watch its news.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The settings of a hook.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    /// None without `rollout`: the host then decides alone.
    pub(crate) at_once: Option<u32>,
    pub(crate) recursive: bool,
}

/// The state that a host should have, and what it finds on its disk.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) view: View,
    /// Whether its files are those of `view`, and no command is pending.
    pub(crate) is_current: bool,
    /// Whether it has neither files nor a live service, and so needs no turn.
    pub(crate) is_new: bool,
    /// Whether the hook rolls back, and has files that passed.
    pub(crate) can_roll_back: bool,
}

/// A change that was begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attempt {
    view: View,
    is_new: bool,
    can_roll_back: bool,
}

/// The part of the machine that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Progress {
    #[default]
    Settled,
    Changing(Attempt),
    /// The host is broken.
    Failed {
        attempt: Attempt,
        reason: String,
    },
    /// The host is as it was before the failure: `phase` is `RolledBack` or `Rejected`.
    Undone {
        view: View,
        phase: Phase,
        reason: String,
        is_reported: bool,
    },
}

/// The next thing to do. Each but `Wait` has a method that takes its result.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "an action is carried out at once, and never stored"
)]
pub(crate) enum Action {
    /// Write this durably; then [`Machine::saved`].
    Save(Progress),
    /// Send this; then [`Machine::responded`], also after giving up.
    Send(Request),
    /// Replace the files by those of the target, run the command and verify, even if no file differs; then
    /// [`Machine::applied`].
    Apply,
    /// Do the same with the last files that passed; then [`Machine::rolled_back`].
    RollBack,
    /// Sleep until then, or until there is another target.
    Wait(Option<Instant>),
}

/// The result of [`Action::Apply`].
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Passed,
    /// It has failed, for this reason, before any file was replaced.
    Untouched(String),
    /// The same, by a fault of the host, such as a full disk.
    Unable(String),
    /// The services could not be withdrawn, for this reason, and nothing was touched. That is never the change's fault.
    Postponed(String),
    Failed(String),
    /// It was given up for another target, which follows in the same turn.
    Superseded,
}

/// The host's side of a rollout.
#[derive(Debug)]
pub(crate) struct Machine {
    options: Options,
    target: Option<Target>,
    progress: Progress,
    /// The progress on the disk; not known after `save_error`.
    saved: Option<Progress>,
    save_error: Option<String>,
    /// The progress before a change that may begin, and has not yet.
    before: Option<Progress>,
    /// The view that has passed, until that is reported. Otherwise keys that keep changing would leave the turn with one host.
    passed: Option<View>,
    /// Whether the operator has asked to try a state again.
    is_retry_ordered: bool,
    /// The reason why the last change could not begin, until the next request for a turn.
    inability: Option<String>,
    facts: HookFacts,
    /// The last confirmation that a step has carried.
    confirmed: u64,
    news: Option<TurnNews>,
    seen: u64,
    /// The step whose response is due.
    sent: Option<RolloutStep>,
    /// The last report that the cluster has taken, and the time to repeat it.
    reported: Option<(RolloutStep, Instant)>,
    /// The refusal of the last request for a turn, and since when it has been of this kind.
    obstacle: Option<(Obstacle, Instant)>,
    /// The cause of that refusal, from cluster version 6 on.
    blocker: Option<ListedBlocker>,
    /// The error of the last request.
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
    /// Returns the change that has neither passed nor been undone.
    fn unfinished(&self) -> Option<&Attempt> {
        match self {
            Self::Changing(attempt) | Self::Failed { attempt, .. } => Some(attempt),
            Self::Settled | Self::Undone { .. } => None,
        }
    }
}

impl Machine {
    /// Creates the machine of a hook that starts with the progress that it has saved last.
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

    /// Sets the target. Call it between actions, since it describes the disk.
    pub(crate) fn observe(&mut self, target: Target) {
        if (self.target.as_ref()).is_some_and(|old| !old.view.is_like(&target.view)) {
            self.cancel();
            (self.applying, self.is_retry_ordered) = (Timer::default(), false);
            if !matches!(self.obstacle, Some((Obstacle::Precedence { .. }, _))) {
                self.obstacle = None;
            }
        }
        let is_same = |old: &Target| {
            (&old.view.state, &old.view.content, old.is_new)
                == (&target.view.state, &target.view.content, target.is_new)
        };
        // Values that come back are no longer halted, which only their index shows.
        let is_halted = matches!(self.obstacle, Some((Obstacle::Halted { .. }, _)));
        if self.news.is_some() && (is_halted || !self.target.as_ref().is_some_and(is_same)) {
            self.asking = Timer::default();
        }
        self.target = Some(target);
    }

    /// Drops the target of a hook that is held. In a rollout, a working host then reports that it has no state of this cluster.
    pub(crate) fn hold(&mut self) {
        self.cancel();
        (self.obstacle, self.passed) = (None, None);
        let reports = self.options.at_once.is_some() && self.progress.unfinished().is_none();
        self.target = reports.then(|| Target {
            view: View::none(),
            is_current: true,
            is_new: false,
            can_roll_back: false,
        });
    }

    /// Ends the delays after failures. Without `rollout`, a state that was rolled back is tried again.
    pub(crate) fn retry(&mut self) {
        (self.applying, self.rolling_back) = Default::default();
        self.is_retry_ordered = true;
    }

    /// Rolls back once more, because another program has changed the files since. Only without `rollout`: it has no turn.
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

    /// Undoes a change that a crash has interrupted, when the keys cannot be read: that change may be the cause. Its state
    /// is tried again later. Only without `rollout`: an operator may have released the turn.
    pub(crate) fn undo_interrupted(&mut self) {
        if matches!(&self.progress, Progress::Changing(attempt) if attempt.can_roll_back)
            && self.options.at_once.is_none()
            && self.target.is_none()
        {
            let reason = String::from("interrupted, and the keys cannot be read");
            self.fail(Attempt::to_undo(View::default()), reason);
        }
    }

    /// Gives up the present change, because the hook is removed or replaced. One that has touched the files is rolled back.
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

    /// Returns whether a change has neither passed nor had its first rollback.
    pub(crate) fn owes_rollback(&self) -> bool {
        match &self.progress {
            Progress::Changing(attempt) => attempt.can_roll_back && self.before.is_none(),
            Progress::Failed { attempt, .. } => {
                attempt.can_roll_back && self.rolling_back.failures == 0
            }
            Progress::Settled | Progress::Undone { .. } => false,
        }
    }

    /// Returns the delay that follows if the present change fails.
    pub(crate) fn retry_delay(&self) -> Duration {
        self.applying.next_delay()
    }

    /// Returns the next action.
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
        // A broken host reports and rolls back also with a full disk, and one that has not begun gives its turn back.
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
            .is_some_and(|one| one.can_roll_back);
        // An operator may have stopped the service for a repair.
        let is_left_alone = self.is_drained() && self.rolling_back.failures > 0;
        if is_broken && can_roll_back && !is_left_alone && self.rolling_back.is_due(now, wake) {
            return Some(Action::RollBack);
        }
        if has_report || !is_saved {
            return None;
        }
        let target = self.target.clone()?;
        if target.is_current && self.progress.unfinished().is_none() {
            (self.obstacle, self.is_retry_ordered) = (None, false);
            self.inability = None;
            let was_settled = std::mem::take(&mut self.progress) == Progress::Settled;
            return (!was_settled).then(|| self.decide(now, wake))?;
        }
        if !self.applying.is_due(now, wake) {
            return None;
        }
        if self.options.at_once.is_some() {
            let step = self.ask(&target, now);
            return (self.asking.is_due(now, wake)).then(|| self.send(step, now, wake))?;
        }
        if self.has_rolled_back(&target.view) && !self.is_retry_ordered {
            return None;
        }
        self.begin();
        self.decide(now, wake)
    }

    /// Returns whether the host has never passed, in a cluster that lets such a host retry.
    fn is_novice(&self) -> bool {
        self.facts.has_never_passed && self.news.is_some()
    }

    /// Returns whether this view has failed, and the host has gone back or tries to.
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

    /// Begins to apply the target.
    fn begin(&mut self) {
        let Some(target) = &self.target else {
            return;
        };
        // The target cannot tell any more that the service was live before the first try.
        let was_live = self.is_novice()
            && self
                .progress
                .unfinished()
                .is_some_and(|one| one.can_roll_back);
        let attempt = Attempt {
            view: target.view.clone(),
            is_new: (self.progress.unfinished()).map_or(target.is_new, |one| one.is_new),
            can_roll_back: target.can_roll_back || was_live,
        };
        let changing = Progress::Changing(attempt);
        self.before = Some(std::mem::replace(&mut self.progress, changing));
        (self.obstacle, self.is_retry_ordered) = (None, false);
    }

    /// Undoes [`Machine::begin`], unless the change has run.
    fn cancel(&mut self) {
        if let Some(before) = self.before.take() {
            self.progress = before;
        }
    }

    /// Takes the result of [`Action::Save`].
    pub(crate) fn saved(&mut self, result: Result<(), impl Display>, now: Instant) {
        self.saved = result.is_ok().then(|| self.progress.clone());
        self.save_error = result.err().map(|error| error.to_string());
        if self.saved.is_some() {
            self.saving = Timer::default();
        } else {
            self.saving.back_off(now);
            if self.news.is_some()
                && self
                    .before
                    .as_ref()
                    .is_some_and(|before| before.unfinished().is_none())
            {
                self.inability.clone_from(&self.save_error);
                self.applying.back_off(now);
            }
            self.cancel();
        }
    }

    /// Takes the result of [`Action::Apply`].
    pub(crate) fn applied(&mut self, outcome: Outcome, now: Instant) {
        let (Some(before), Progress::Changing(attempt)) = (self.before.take(), &self.progress)
        else {
            return;
        };
        let attempt = attempt.clone();
        match outcome {
            Outcome::Passed => {
                (self.progress, self.facts.has_never_passed) = (Progress::Settled, false);
                (self.applying, self.passed) = (Timer::default(), Some(attempt.view));
                if let Some(target) = &mut self.target {
                    (target.is_current, target.is_new) = (true, false);
                }
                return;
            }
            Outcome::Superseded => return,
            Outcome::Postponed(reason) => {
                // Keep the turn if an earlier change is unfinished.
                if before.unfinished().is_none() {
                    self.inability = Some(reason);
                }
                self.progress = before;
            }
            Outcome::Unable(reason) if before.unfinished().is_none() && self.news.is_some() => {
                (self.progress, self.inability) = (before, Some(reason));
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

    /// Takes the result of [`Action::RollBack`].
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
            let (view, reason) = (attempt.view.clone(), reason.clone());
            self.undo(view, Phase::RolledBack, reason);
            // A host that has never passed may cause no halt, so only this delay spaces its tries.
            self.applying = if self.is_novice() {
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

    /// Returns the situation of the hook.
    pub(crate) fn status(&self) -> Status {
        let target = self.target.as_ref();
        let is_current = target.is_some_and(|target| target.is_current);
        let is_wanted =
            |view: &View| !is_current && target.is_none_or(|one| one.view.is_like(view));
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
