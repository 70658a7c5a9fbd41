//! Withholds a failure from the cluster while it is not known whether the change has caused it.

use oxetcd_fleet::rollout::View;

use super::{Machine, Progress};

impl Machine {
    /// Returns whether an unfinished change is waiting to be resumed, as after a restart.
    pub(crate) fn is_interrupted(&self) -> bool {
        matches!(self.progress, Progress::Changing(_)) && self.before.is_none()
    }

    /// Returns whether the last change has failed, and none of its files is in place.
    pub(crate) fn is_undone(&self) -> bool {
        matches!(self.progress, Progress::Undone { .. })
    }

    /// Fails the unfinished change, and returns the version of its keys.
    pub(crate) fn fail_interrupted(&mut self, reason: &str) -> Option<View> {
        let attempt = self.progress.unfinished()?.clone();
        let view = attempt.view.clone();
        self.fail(attempt, reason.to_owned());
        Some(view)
    }

    /// Makes the host roll back the files, if any, of the change that has just failed, and send no
    /// request until the failure is upheld or dismissed.
    pub(crate) fn doubt_failure(&mut self) {
        if let Progress::Failed { attempt, .. } = &mut self.progress {
            // Roll back even a first run or a repair, because the cluster's undo may never arrive.
            attempt.can_roll_back = true;
        }
        self.is_failure_in_doubt = true;
    }

    pub(crate) fn uphold_failure(&mut self) {
        self.is_failure_in_doubt = false;
    }

    /// Forgets the failure, so that the host asks to apply the keys again.
    pub(crate) fn dismiss_failure(&mut self) {
        self.is_failure_in_doubt = false;
        self.progress = match self.progress.unfinished() {
            Some(attempt) => Progress::Changing(attempt.clone()),
            None => Progress::Settled,
        };
    }
}
