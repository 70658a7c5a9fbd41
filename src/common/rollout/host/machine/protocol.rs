//! Builds the rollout state machine's requests to the cluster, and handles the responses and watch updates.

use std::fmt::Display;
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::{
    Condition, HookFacts, ListedBlocker, Obstacle, Phase, QueuePlace, QueueStatus, REASON_MAX,
    Request, Response, RolloutStep, Verdict, View,
};

use super::{Action, Machine, PRECEDENCE_MAX, Progress, REPORT_INTERVAL, RetryTimer, Target};

/// The interval at which a host polls for its turn, when it cannot rely on being notified. Frequent
/// polling is cheap, because a refused request writes nothing to the Raft log.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The delay before a host retries a failed rollout request, or polls a halted rollout again.
///
/// A client's hook, which has no queue status, also waits this long after a change.
const PAUSE: Duration = Duration::from_secs(1);

impl Machine {
    /// Sets the hook details that are sent with each request. Call this before [`Machine::observe`].
    pub(crate) fn describe(&mut self, facts: HookFacts, now: Instant) {
        // Tell the cluster at once if the hook has reread its keys, or its hook file has changed.
        if (facts.confirmed, &facts.file) != (self.facts.confirmed, &self.facts.file) {
            self.repeat(now);
            // Cancel the backoff before the next attempt to apply the keys, because that attempt's
            // turn request carries the new `facts`.
            //
            // This is unnecessary if a change has failed and is not rolled back. In that case,
            // `repeat` resends the failure report, which carries the `facts` too.
            if self.progress.unfinished().is_none() {
                self.applying.at = None;
            }
        }
        self.facts = facts;
    }

    /// Returns this host's last known status in the rollout queue. Returns `None` if the cluster
    /// has not responded yet, and on a client, which takes no turns.
    pub fn queue_status(&self) -> Option<&QueueStatus> {
        self.queue_status.as_ref()
    }

    /// Returns what blocks this host from getting its turn.
    pub fn blocker(&self) -> Option<&ListedBlocker> {
        self.obstacle.as_ref().and(self.blocker.as_ref())
    }

    /// Builds a request that asks the cluster whether this host still holds its turn. The caller
    /// need not pass the response back to this state machine.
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
        self.queue_status
            .as_ref()
            .is_some_and(|queue_status| queue_status.is_drained)
    }

    /// Records the `queue_status` that the cluster has sent for this host. If the status has
    /// changed, schedules the current report or turn request to be resent.
    pub(crate) fn hear(&mut self, queue_status: QueueStatus, now: Instant) {
        if self.note_queue_status(Some(queue_status)) {
            self.repeat(now);
        }
    }

    /// Schedules the current report or turn request to be sent again immediately.
    pub(crate) fn repeat(&mut self, now: Instant) {
        self.asking = RetryTimer::default();
        if let Some((_, at)) = &mut self.reported {
            *at = now;
        }
    }

    /// Updates `self.queue_status`, and returns whether the status has changed in a way that this
    /// host must react to. Returns false if the old or the new status is `None`.
    fn note_queue_status(&mut self, queue_status: Option<QueueStatus>) -> bool {
        let was_drained = self.is_drained();
        let old = std::mem::replace(&mut self.queue_status, queue_status);
        if was_drained && !self.is_drained() {
            self.applying.at = None;
            self.rolling_back.at = None;
        }

        old.zip(self.queue_status.as_ref())
            .is_some_and(|(old, new)| new.differs_from(&old))
    }

    /// Returns the progress report to send to the cluster now: either a new report, or an earlier
    /// one that is due to be resent.
    pub(super) fn find_due_report(
        &self,
        now: Instant,
        wake: &mut Option<Instant>,
    ) -> Option<RolloutStep> {
        self.options.at_once?;
        if self.is_failure_in_doubt {
            return None;
        }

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
            Progress::Failed {
                attempt, reason, ..
            } => {
                let phase = if self.owes_rollback() {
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
                ..
            } if self.target.is_some() || !view.state.is_empty() => {
                failure(view, *phase, reason, false)
            }
            Progress::Changing(_) | Progress::Undone { .. } => return None,
        };

        let repeat_at = match (&self.reported, &step) {
            // Ignore the store index when comparing two `Applied` reports. Otherwise, rewriting a
            // key with the same value would cost an extra report and Raft log entry.
            (Some((RolloutStep::Applied { view: old }, at)), RolloutStep::Applied { view }) => {
                let is_unchanged = old.state == view.state && old.content == view.content;
                if is_unchanged { Some(*at) } else { None }
            }
            (Some((old, at)), _) if *old == step => Some(*at),
            _ => None,
        };

        let is_due = repeat_at.is_none_or(|at| RetryTimer::until(at).is_due(now, wake));
        if is_due { Some(step) } else { None }
    }

    pub(super) fn ask(&self, target: &Target, now: Instant) -> RolloutStep {
        let unfinished = self.progress.unfinished();
        // A hook that has never succeeded on this host gives up its turn when it fails. Its retry
        // must therefore ask for a new turn, instead of resuming the old one.
        let is_between_tries = self.may_retry_first_apply() && self.is_broken();
        let has_no_way_back = is_between_tries && self.rolling_back.failures > 0;
        let condition = if unfinished.map_or(target.is_new, |attempt| attempt.is_new) {
            Condition::New
        } else if unfinished.is_some_and(|attempt| !attempt.has_returned_turn) && !is_between_tries
        {
            Condition::Unfinished
        } else {
            Condition::Working
        };

        let retries_rolled_back = self.retries_rolled_back && self.has_rolled_back(&target.view);
        RolloutStep::Ask {
            view: target.view.clone(),
            condition,
            is_retry: retries_rolled_back
                || unfinished.is_some_and(|attempt| {
                    (!attempt.can_roll_back || has_no_way_back)
                        && attempt.view.has_values_of(&target.view)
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
        if !self.sending.is_due(now, wake) {
            return None;
        }

        self.sent = Some(step.clone());
        let hook = Some(self.collect_facts(&step));
        Some(Action::Send(Request {
            seen: self.seen,
            at_once,
            recursive: self.options.recursive,
            step,
            hook,
        }))
    }

    fn collect_facts(&mut self, step: &RolloutStep) -> HookFacts {
        let is_applied = matches!(step, RolloutStep::Applied { .. });
        let is_about = |view: &View| step.view().is_some_and(|step_view| step_view.is_like(view));

        // `etcdctl rollout wait` asks hosts to reread their keys. Acknowledge that request only if
        // `step` reports on the latest keys, so that a stale report is not taken as the answer.
        let is_about_target = self
            .target
            .as_ref()
            .is_some_and(|target| is_about(&target.view) && (target.is_current || !is_applied));
        if is_about_target {
            self.confirmed = self.facts.confirmed;
        }

        let is_unable = matches!(step, RolloutStep::Unable { .. });
        let awaits_order = is_unable && self.inability.is_none();
        let content = step.view().map(|view| &view.content);
        HookFacts {
            confirmed: self.confirmed,
            is_broken: self.is_broken(),
            has_held: is_applied && self.passed.as_ref().map(|view| &view.content) == content,
            has_own_fault: self.has_own_fault && is_unable && !awaits_order,
            awaits_order,
            ..self.facts.clone()
        }
    }

    /// Forgets that the cluster accepted this hook's last report, so that the hook's status can
    /// show an error instead of `UpToDate`. Call this when the cluster refuses a request, but not
    /// when the cluster is merely unreachable.
    pub(crate) fn doubt_report(&mut self) {
        self.reported = None;
    }

    /// Handles the cluster's response to the request in [`Action::Send`], or the failure of that
    /// request.
    pub(crate) fn responded(&mut self, response: Result<Response, impl Display>, now: Instant) {
        let Some(step) = self.sent.take() else {
            return;
        };

        let is_ask = matches!(step, RolloutStep::Ask { .. });
        if is_ask {
            self.inability = None;
        }
        // Forget the last `Applied` report, so that the next one is not skipped as a duplicate.
        // Asking for a turn can overwrite that status in the cluster, even if the request appears
        // to fail.
        if is_ask && matches!(self.reported, Some((RolloutStep::Applied { .. }, _))) {
            self.reported = None;
        }

        let Response {
            revision,
            verdict,
            queue_status,
            blocker,
        } = match response {
            Ok(response) => response,
            Err(error) => {
                self.error = Some(error.to_string());
                self.obstacle = None;
                self.sending = RetryTimer::until(now + PAUSE);
                return;
            }
        };

        self.seen = revision;
        self.error = None;
        if (queue_status.is_some() || verdict != Verdict::Outdated)
            && self.note_queue_status(queue_status)
        {
            self.asking = RetryTimer::default();
        }

        match verdict {
            // The cluster's rollout records have changed since this host last saw them. That is
            // normal, for example just after the hook starts, so the first two retries are
            // immediate.
            Verdict::Outdated => {
                self.sending.failures = self.sending.failures.saturating_add(1);
                self.sending.at = (self.sending.failures > 2).then(|| now + PAUSE);
                return;
            }
            Verdict::Accepted if is_ask => {
                self.reported = None;
                self.granted_at = Some(now);
                self.begin();
            }
            Verdict::Accepted => {
                if let Progress::Undone { is_reported, .. } = &mut self.progress
                    && matches!(step, RolloutStep::Failed { .. })
                {
                    *is_reported = true;
                }

                let has_passed = self.passed.take().is_some();
                if self.queue_status.is_some() {
                    // Reporting a success or failure can cancel this host's queued request for a
                    // turn. Clear the timer, so that the host can ask again at once.
                    self.asking = RetryTimer::default();
                } else if has_passed {
                    self.asking = RetryTimer::until(now + PAUSE);
                }
                self.reported = Some((step, now + REPORT_INTERVAL));
            }
            Verdict::Wait(obstacle) => {
                self.blocker = blocker;
                self.wait_for(obstacle, now);
            }
        }
        self.sending = RetryTimer::default();
    }

    /// Keeps the files of a failed undo if the cluster's last response says so. Returns whether it does.
    pub(super) fn drop_forbidden_rollback(&mut self) -> bool {
        let terms = self.queue_status().and_then(|status| status.terms.as_ref());
        let is_forbidden = terms.is_some_and(|terms| terms.forbids_rollback);
        let Progress::Failed {
            attempt, reason, ..
        } = &mut self.progress
        else {
            return false;
        };

        // Finish a rollback that has begun, and one that may restore the contact with the cluster.
        if !is_forbidden || self.rolling_back.failures > 0 || self.is_failure_in_doubt {
            return false;
        }

        attempt.can_roll_back = false;
        reason.push_str(
            "; not rolled back to the undone change, because another instance is healthy",
        );
        true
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
                && (self.queue_status.is_none() || old.host() == obstacle.host())
        });
        let since = same.map_or(now, |(_, since)| since);

        // Poll for the turn, unless the cluster will notify this host. Always poll if another
        // daemon with this host's name holds the turn, because that turn can time out without a
        // notification.
        let is_watched = !matches!(obstacle, Obstacle::Busy { namesake: true, .. })
            && self.queue_status.as_ref().is_some_and(|queue_status| {
                queue_status.is_drained
                    || !matches!(queue_status.place, QueuePlace::Absent | QueuePlace::Ready)
            });
        self.asking = RetryTimer::until(if !is_watched {
            now + if is_halted { PAUSE } else { POLL_INTERVAL }
        } else if matches!(obstacle, Obstacle::Precedence { .. }) {
            (since + PRECEDENCE_MAX).max(now + POLL_INTERVAL)
        } else {
            now + REPORT_INTERVAL
        });
        self.obstacle = Some((obstacle, since));
    }
}
