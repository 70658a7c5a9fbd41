//! Read-only queries on the rollout state machine, for the host's report.

use std::time::Instant;

use oxetcd_fleet::migrate::read_cause;
use oxetcd_fleet::rollout::progress::HookFailure;
use oxetcd_fleet::rollout::{FailureCause, RolloutStep};

use super::{Attempt, Machine, Progress};

impl Machine {
    /// Returns whether the host's files match the desired version of the keys. Returns false while
    /// a change is in progress, or has failed and is not yet rolled back.
    pub fn is_current(&self) -> bool {
        let has_files = self.target.as_ref().is_some_and(|target| target.is_current);
        has_files && self.progress.unfinished().is_none()
    }

    /// Returns whether the host has missed a change during a drain, and can expect its turn. Its
    /// services must then get no traffic. If the wait needs an operator, they serve with the old files.
    pub(crate) fn is_catching_up(&self) -> bool {
        let status = self.queue_status.as_ref();
        let is_stuck = self.blocker().is_some_and(|blocker| blocker.is_stuck);
        status.is_some_and(|status| status.stays_withdrawn) && !self.is_current() && !is_stuck
    }

    /// Returns whether no change is in progress, and none has failed without a rollback.
    pub(crate) fn is_between_changes(&self) -> bool {
        self.progress.unfinished().is_none()
    }

    /// Returns whether the last attempt at a change has failed, whether or not it was rolled back.
    pub fn has_failed(&self) -> bool {
        self.is_broken() || self.is_undone()
    }

    pub(crate) fn has_never_passed(&self) -> bool {
        self.facts.has_never_passed
    }

    /// Returns whether a first install that needed no turn is unfinished.
    pub(crate) fn is_installing(&self) -> bool {
        let unfinished = self.progress.unfinished();
        unfinished.is_some_and(|attempt| attempt.is_new)
    }

    /// Returns the index of the keys that the host should apply, if it knows any.
    pub(crate) fn find_target_index(&self) -> Option<u64> {
        Some(self.target.as_ref()?.view.index)
    }

    /// Returns whether a wakeup at `time` would do nothing but report again that the host is up to
    /// date.
    pub fn is_only_resend_due_at(&self, time: Instant) -> bool {
        let Some((RolloutStep::Applied { view }, repeat_at)) = &self.reported else {
            return false;
        };

        let is_reported = self
            .target
            .as_ref()
            .is_some_and(|target| target.view == *view);
        let is_saved = self.saved == Some(Progress::Settled);
        *repeat_at == time && self.is_current() && is_reported && is_saved
    }

    /// Returns whether the next change can wait for another hook. The continuation of an unfinished
    /// change cannot, because the order has already allowed it. Nor can a retry within a turn.
    pub(crate) fn can_defer(&self) -> bool {
        let is_outdated = |attempt: &Attempt| {
            let target = self.target.as_ref();
            target.is_some_and(|target| !target.view.is_like(&attempt.view))
        };

        match &self.progress {
            Progress::Settled | Progress::Undone { .. } => true,
            Progress::Failed { attempt, .. } => {
                is_outdated(attempt)
                    || self.options.at_once.is_none()
                    || self.may_retry_first_apply()
            }
            Progress::Changing(attempt) => is_outdated(attempt),
        }
    }

    /// Returns whether the host has begun a turn whose end the cluster has not acknowledged.
    pub(crate) fn may_hold_turn(&self) -> bool {
        let has_no_turn = match &self.progress {
            Progress::Settled => self.passed.is_none(),
            Progress::Undone { is_reported, .. } => *is_reported,
            Progress::Failed { .. } => self.may_retry_first_apply() && self.reported.is_some(),
            Progress::Changing(attempt) => attempt.is_new || attempt.has_returned_turn,
        };
        self.options.at_once.is_some() && !has_no_turn
    }

    /// Returns whether a change has failed, and is not rolled back.
    pub(crate) fn is_broken(&self) -> bool {
        matches!(self.progress, Progress::Failed { .. })
    }

    /// Returns whether a change has neither passed nor failed, and has files to roll back to.
    pub(crate) fn can_restore_files(&self) -> bool {
        matches!(&self.progress, Progress::Changing(attempt) if attempt.can_roll_back)
    }

    /// Returns whether the request in flight is a report, and so may end a turn.
    pub(crate) fn is_reporting(&self) -> bool {
        !matches!(self.sent, None | Some(RolloutStep::Ask { .. }))
    }

    /// Returns whether the host has a change that it has not tried, and has finished the last one.
    pub fn can_reject(&self) -> bool {
        let Some(target) = &self.target else {
            return false;
        };
        let is_untried = match &self.progress {
            Progress::Settled => self.passed.is_none(),
            Progress::Undone { view, .. } => !view.is_like(&target.view),
            Progress::Changing(_) | Progress::Failed { .. } => false,
        };
        is_untried && !target.is_current && !self.is_drained()
    }

    /// Returns whether a change has just begun, and does not continue an unfinished one.
    pub(crate) fn has_fresh_turn(&self) -> bool {
        let before = self.before.as_ref();
        before.is_some_and(|before| before.unfinished().is_none())
    }

    /// Returns whether the change that has just begun continues one that has not failed.
    pub(crate) fn is_resuming(&self) -> bool {
        matches!(self.before, Some(Progress::Changing(_)))
    }

    /// Returns the type of the last change's failure.
    pub(crate) fn find_cause(&self) -> FailureCause {
        match &self.progress {
            Progress::Failed { cause, reason, .. } | Progress::Undone { cause, reason, .. } => {
                cause.clone().unwrap_or_else(|| read_cause("", reason))
            }
            Progress::Settled | Progress::Changing(_) => FailureCause::default(),
        }
    }

    /// Returns the reason why the host cannot begin a change.
    pub(crate) fn find_inability(&self) -> Option<&String> {
        self.save_error.as_ref().or(self.inability.as_ref())
    }

    /// Returns the failure of the last change, if any. Returns `None` once another change has begun.
    pub(crate) fn find_failure(&self) -> Option<HookFailure> {
        let (view, reason) = match &self.progress {
            Progress::Settled | Progress::Changing(_) => return None,
            Progress::Undone { view, reason, .. } => (view, reason),
            Progress::Failed {
                attempt, reason, ..
            } => (&attempt.view, reason),
        };

        // Report the failure at the index of the latest keys if applying them would fail in the
        // same way. That is so if the values, rendered files and hook settings are unchanged.
        let index = match &self.target {
            Some(target) if target.view.is_like(view) => match &self.inherited {
                Some(real) if view.predates_turns() => real.index,
                Some(_) | None => target.view.index,
            },
            Some(_) | None => view.index,
        };
        Some(HookFailure {
            first_index: view.index.min(index),
            index,
            reason: reason.clone(),
            is_rolling_back: self.owes_rollback(),
            seen: self.seen(),
        })
    }

    /// Returns the revision of the rollout records in the cluster's last response, if any.
    pub(crate) fn seen(&self) -> Option<u64> {
        (self.seen > 0).then_some(self.seen)
    }
}
