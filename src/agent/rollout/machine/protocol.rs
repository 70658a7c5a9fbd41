//! The machine's exchange with the cluster: the step that is due, and the effect of a response or of news.

use std::fmt::Display;
use std::time::{Duration, Instant};

use super::{Action, Machine, PRECEDENCE_MAX, Progress, REPORT_INTERVAL, Target, Timer};
use crate::fleet::rollout::{
    Condition, HookFacts, ListedBlocker, Obstacle, Phase, QueuePlace, REASON_MAX, Request,
    Response, RolloutStep, TurnNews, Verdict, View,
};

/// The interval at which a host asks if no watch would tell it of its turn. Such a request writes nothing.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The delay after any other refusal or an error, and below version 5 after a host's own turn, so that waiting hosts get theirs.
const PAUSE: Duration = Duration::from_secs(1);

impl Machine {
    /// Sets the facts that each step carries. Call it before [`Machine::observe`].
    pub(crate) fn describe(&mut self, facts: HookFacts, now: Instant) {
        if (facts.confirmed, &facts.file) != (self.facts.confirmed, &self.facts.file) {
            self.repeat(now);
            // Only a broken host has a report to repeat during its delay.
            if self.progress.unfinished().is_none() {
                self.applying.at = None;
            }
        }
        self.facts = facts;
    }

    /// Returns the last news; none before the first response, and below cluster version 5.
    pub(crate) fn news(&self) -> Option<&TurnNews> {
        self.news.as_ref()
    }

    /// Returns the cause of the wait for a turn; none below cluster version 6.
    pub(crate) fn blocker(&self) -> Option<&ListedBlocker> {
        self.obstacle.as_ref().and(self.blocker.as_ref())
    }

    /// Returns the request that asks again for the turn of the running change. The machine does not need the response.
    pub(crate) fn to_confirmation(&self) -> Option<Request> {
        let (Progress::Changing(attempt), Some(before)) = (&self.progress, &self.before) else {
            return None;
        };

        Some(Request {
            seen: self.seen,
            at_once: self.options.at_once?,
            recursive: self.options.recursive,
            step: RolloutStep::Ask {
                view: attempt.view.clone(),
                condition: Condition::Unfinished,
                is_retry: before.unfinished().is_some_and(|earlier| {
                    !earlier.can_roll_back && earlier.view.has_values_of(&attempt.view)
                }),
                is_overdue: false,
            },
            hook: Some(self.facts.clone()),
        })
    }

    /// Returns whether an operator has drained the host.
    pub(crate) fn is_drained(&self) -> bool {
        self.news.as_ref().is_some_and(|news| news.is_drained)
    }

    /// Takes the result of a watch.
    pub(crate) fn hear(&mut self, news: TurnNews, now: Instant) {
        if self.note_news(Some(news)) {
            self.repeat(now);
        }
    }

    /// Makes the present step due again.
    pub(crate) fn repeat(&mut self, now: Instant) {
        self.asking = Timer::default();
        if let Some((_, at)) = &mut self.reported {
            *at = now;
        }
    }

    /// Stores news, and returns whether they call for a step.
    fn note_news(&mut self, news: Option<TurnNews>) -> bool {
        let (was_drained, old) = (self.is_drained(), std::mem::replace(&mut self.news, news));
        if was_drained && !self.is_drained() {
            (self.applying.at, self.rolling_back.at) = (None, None);
        }
        old.zip(self.news.as_ref())
            .is_some_and(|(old, new)| new.differs_from(&old))
    }

    /// Returns the report of the present state, unless the cluster has it.
    pub(super) fn find_due_report(
        &self,
        now: Instant,
        wake: &mut Option<Instant>,
    ) -> Option<RolloutStep> {
        self.options.at_once?;
        let failure = |view: &View, phase, reason: &str, is_new| RolloutStep::Failed {
            view: view.clone(),
            phase,
            reason: reason.chars().take(REASON_MAX).collect(),
            is_new,
        };
        let is_behind = self
            .target
            .as_ref()
            .is_some_and(|target| !target.is_current);
        let step = match &self.progress {
            _ if self.inability.is_some() && is_behind => RolloutStep::Unable {
                view: self.target.as_ref()?.view.clone(),
                reason: self.inability.as_ref()?.chars().take(REASON_MAX).collect(),
            },
            Progress::Settled => {
                let current = self.target.as_ref().filter(|target| target.is_current);
                let view = current
                    .map(|target| &target.view)
                    .or(self.passed.as_ref())?
                    .clone();
                RolloutStep::Applied { view }
            }
            Progress::Failed { attempt, reason } => {
                let phase = if attempt.can_roll_back && self.rolling_back.failures == 0 {
                    Phase::RollingBack
                } else {
                    Phase::Failed
                };
                failure(&attempt.view, phase, reason, attempt.is_new)
            }
            Progress::Undone {
                view,
                phase,
                reason,
                is_reported: false,
            } => failure(view, *phase, reason, false),
            Progress::Changing(_) | Progress::Undone { .. } => return None,
        };
        let repeat_at = match (&self.reported, &step) {
            // A key that is written again with the same value costs no entry in the log at once.
            (Some((RolloutStep::Applied { view: old }, at)), RolloutStep::Applied { view }) => {
                (old.state == view.state && old.content == view.content).then_some(*at)
            }
            (reported, _) => {
                (reported.as_ref()).and_then(|(old, at)| (*old == step).then_some(*at))
            }
        };
        let is_due = repeat_at.is_none_or(|at| Timer::until(at).is_due(now, wake));
        is_due.then_some(step)
    }

    pub(super) fn ask(&self, target: &Target, now: Instant) -> RolloutStep {
        let unfinished = self.progress.unfinished();
        // Such a host has given its turn back.
        let is_between_tries = self.is_novice() && matches!(self.progress, Progress::Failed { .. });
        let has_no_way_back = is_between_tries && self.rolling_back.failures > 0;
        let condition = if unfinished.map_or(target.is_new, |attempt| attempt.is_new) {
            Condition::New
        } else if unfinished.is_some() && !is_between_tries {
            Condition::Unfinished
        } else {
            Condition::Working
        };
        RolloutStep::Ask {
            view: target.view.clone(),
            condition,
            is_retry: unfinished.is_some_and(|one| {
                (!one.can_roll_back || has_no_way_back) && one.view.has_values_of(&target.view)
            }),
            is_overdue: matches!(self.obstacle,
                Some((Obstacle::Precedence { .. }, since)) if now >= since + PRECEDENCE_MAX),
        }
    }

    pub(super) fn send(
        &mut self,
        step: RolloutStep,
        now: Instant,
        wake: &mut Option<Instant>,
    ) -> Option<Action> {
        let at_once = self.options.at_once?;
        self.sending.is_due(now, wake).then(|| {
            self.sent = Some(step.clone());
            let hook = Some(self.collect_facts(&step));
            Action::Send(Request {
                seen: self.seen,
                at_once,
                recursive: self.options.recursive,
                step,
                hook,
            })
        })
    }

    fn collect_facts(&mut self, step: &RolloutStep) -> HookFacts {
        let is_applied = matches!(step, RolloutStep::Applied { .. });
        let is_about = |view: &View| step.view().is_some_and(|own| own.is_like(view));
        // A report about earlier files says nothing about the present ones.
        if self
            .target
            .as_ref()
            .is_some_and(|target| is_about(&target.view) && (target.is_current || !is_applied))
        {
            self.confirmed = self.facts.confirmed;
        }
        let content = step.view().map(|view| &view.content);
        HookFacts {
            confirmed: self.confirmed,
            is_broken: matches!(self.progress, Progress::Failed { .. }),
            has_held: is_applied && self.passed.as_ref().map(|view| &view.content) == content,
            ..self.facts.clone()
        }
    }

    /// Stops relying on the last report, since the cluster refuses this host. That ends the status `UpToDate`; an outage does not.
    pub(crate) fn doubt_report(&mut self) {
        self.reported = None;
    }

    /// Takes the result of [`Action::Send`].
    pub(crate) fn responded(&mut self, response: Result<Response, impl Display>, now: Instant) {
        let Some(step) = self.sent.take() else {
            return;
        };
        let is_ask = matches!(step, RolloutStep::Ask { .. });
        if is_ask {
            self.inability = None;
        }
        // It may have changed the record, whatever the response.
        if is_ask && matches!(self.reported, Some((RolloutStep::Applied { .. }, _))) {
            self.reported = None;
        }
        let Response {
            revision,
            verdict,
            news,
            blocker,
        } = match response {
            Ok(response) => response,
            Err(error) => {
                (self.error, self.obstacle) = (Some(error.to_string()), None);
                self.sending = Timer::until(now + PAUSE);
                return;
            }
        };
        (self.seen, self.error) = (revision, None);
        if (news.is_some() || verdict != Verdict::Outdated) && self.note_news(news) {
            self.asking = Timer::default();
        }
        match verdict {
            // That is normal twice: after a start, and when a host begins to wait.
            Verdict::Outdated => {
                self.sending.failures = self.sending.failures.saturating_add(1);
                self.sending.at = (self.sending.failures > 2).then(|| now + PAUSE);
                return;
            }
            Verdict::Accepted if is_ask => {
                self.reported = None;
                self.begin();
            }
            Verdict::Accepted => {
                if let Progress::Undone { is_reported, .. } = &mut self.progress
                    && matches!(step, RolloutStep::Failed { .. })
                {
                    *is_reported = true;
                }
                let has_passed = self.passed.take().is_some();
                if self.news.is_some() {
                    // The report may have ended its place in the queue.
                    self.asking = Timer::default();
                } else if has_passed {
                    self.asking = Timer::until(now + PAUSE);
                }
                self.reported = Some((step, now + REPORT_INTERVAL));
            }
            Verdict::Wait(obstacle) => {
                self.blocker = blocker;
                self.wait_for(obstacle, now);
            }
        }
        self.sending = Timer::default();
    }

    fn wait_for(&mut self, obstacle: Obstacle, now: Instant) {
        let is_halted = matches!(obstacle, Obstacle::Halted { .. });
        if let Progress::Changing(attempt) = &self.progress
            && is_halted
            && attempt.can_roll_back
        {
            let reason = format!("interrupted, and then {obstacle}");
            self.fail(attempt.clone(), reason);
        }
        let kind = std::mem::discriminant(&obstacle);
        let same = self.obstacle.take().filter(|(old, _)| {
            std::mem::discriminant(old) == kind
                && (self.news.is_none() || old.host() == obstacle.host())
        });
        let since = same.map_or(now, |(_, since)| since);
        // A namesake loses its turn by silence, which changes no record.
        let is_watched = !matches!(obstacle, Obstacle::Busy { namesake: true, .. })
            && self.news.as_ref().is_some_and(|news| {
                news.is_drained || !matches!(news.place, QueuePlace::Absent | QueuePlace::Ready)
            });
        self.asking = Timer::until(if !is_watched {
            now + if is_halted { PAUSE } else { POLL_INTERVAL }
        } else if matches!(obstacle, Obstacle::Precedence { .. }) {
            (since + PRECEDENCE_MAX).max(now + POLL_INTERVAL)
        } else {
            now + REPORT_INTERVAL
        });
        self.obstacle = Some((obstacle, since));
    }
}
