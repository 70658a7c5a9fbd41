//! The releases of a host's programs. An older host is the current state machine, without the inputs
//! and outputs that its release lacks.

use oxetcd_fleet::rollout::{QueueStatus, Request, RolloutStep};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Release {
    /// Has no hold, gets no queue status, and here sends no reports.
    V0_2,
    /// Knows neither `services` nor followers.
    V0_3,
    /// Sends no baseline and no cause of a failure, and cancels no change.
    V0_6,
    V0_7,
    #[default]
    Current,
}

impl Release {
    /// Returns whether the host knows `services` and followers, and reports the progress of its hooks.
    pub(super) fn is_recent(self) -> bool {
        self >= Self::V0_6
    }

    pub(super) fn can_cancel(self) -> bool {
        self >= Self::V0_7
    }

    /// Removes from `request` what this release does not send. `was_failing` is the result of the
    /// run of `verify` before a degraded turn, which older releases send in place of a baseline.
    pub(super) fn restrict_request(self, request: &mut Request, was_failing: Option<bool>) {
        if self == Self::V0_2 {
            request.hook = None;
        }
        let Some(facts) = &mut request.hook else {
            return;
        };

        if self < Self::V0_7 {
            facts.baseline = None;
            facts.cause = None;
            facts.only_reloads = false;
            if matches!(request.step, RolloutStep::Failed { .. }) {
                facts.was_failing = was_failing;
            }
        }
        if self < Self::V0_6 {
            facts.is_edited = None;
        }
    }

    /// Removes from `status` the terms that this release does not read.
    pub(super) fn restrict_status(self, status: &mut QueueStatus) {
        if self < Self::V0_7
            && let Some(terms) = &mut status.terms
        {
            terms.is_down = false;
            terms.forbids_rollback = false;
        }
    }
}
