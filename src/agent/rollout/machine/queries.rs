//! The facts about a machine that its host reports.

use super::{Machine, Progress};
use crate::fleet::rollout::progress::HookFailure;

impl Machine {
    /// Returns whether the host has the files of its target, and no change is unfinished.
    pub(crate) fn is_current(&self) -> bool {
        let has_files = self.target.as_ref().is_some_and(|target| target.is_current);
        has_files && self.progress.unfinished().is_none()
    }

    /// Returns the reason why the host cannot begin a change.
    pub(crate) fn find_inability(&self) -> Option<&String> {
        self.save_error.as_ref().or(self.inability.as_ref())
    }

    /// Returns the failure of the last change, until the next one begins.
    pub(crate) fn find_failure(&self) -> Option<HookFailure> {
        let (view, reason, is_rolling_back) = match &self.progress {
            Progress::Settled | Progress::Changing(_) => return None,
            Progress::Undone { view, reason, .. } => (view, reason, false),
            Progress::Failed { attempt, reason } => {
                let is_rolling_back = attempt.can_roll_back && self.rolling_back.failures == 0;
                (&attempt.view, reason, is_rolling_back)
            }
        };

        // Later keys that render the same files would fail in the same way.
        let index = match &self.target {
            Some(target) if target.view.is_like(view) => target.view.index,
            Some(_) | None => view.index,
        };
        Some(HookFailure {
            first_index: view.index.min(index),
            index,
            reason: reason.clone(),
            is_rolling_back,
        })
    }
}
