//! Derives what a hook tells the cluster, both in its rollout steps and in its host's report.

use oxetcd_fleet::rollout::progress::{HookFailure, HookProgress};
use oxetcd_fleet::rollout::{CauseKind, Request, RolloutStep};

use super::{Deployer, FaultKind, HostFacts};
use crate::host::{Status, TrialOutcome};

/// Records the `outcome` of the running attempt. Call this as soon as the attempt ends, so that the
/// outcome is reported even if the hook goes straight on to newer keys.
pub fn end_attempt(progress: &mut HookProgress, index: u64, outcome: &TrialOutcome) {
    match outcome {
        TrialOutcome::Passed => {
            progress.applied = index;
            progress.failure = None;
        }
        TrialOutcome::Untouched(_) | TrialOutcome::Failed(_) | TrialOutcome::Superseded => {
            progress.abandoned = Some(index)
        }
        TrialOutcome::Unable(_) | TrialOutcome::Postponed(_) => {}
    }
}

impl Deployer {
    /// Returns the state of the hook for its status line.
    pub fn status(&self) -> Status {
        if let Some(cutoff) = &self.cutoff
            && self.machine.is_undone()
        {
            return Status::Failed(cutoff.explain());
        }

        self.refresh.to_status(self.machine.status())
    }

    /// Returns whether the first rollback of a failed change is due or running.
    pub fn is_rolling_back(&self) -> bool {
        self.machine
            .find_failure()
            .is_some_and(|failure| failure.is_rolling_back)
    }

    /// Updates the hook's reported progress. Call this only between attempts, because it reports
    /// that no attempt is running.
    pub fn show_progress(&self, progress: &mut HookProgress, facts: &HostFacts) {
        progress.attempt = None;
        progress.is_edited = self.is_edited(facts);
        progress.inability = self.machine.find_inability().cloned();
        if let Some(cutoff) = self.find_lasting_cutoff() {
            // The host keeps its turn, so the cluster shows this as the reason why the attempt lasts.
            progress.attempt = Some(cutoff.view.index);
            progress.inability = Some(cutoff.explain());
        }

        // Report a local fault, such as a full disk, as `inability` instead of `failure`, so that
        // the key change is not blamed.
        let mut failure = self.find_failure();
        let fault = self.history.fault;
        let is_host_at_fault = fault.is_some_and(|kind| kind != FaultKind::Failure);
        if is_host_at_fault && let Some(failure) = failure.take() {
            progress.inability = Some(failure.reason);
        }

        if let Some(mut failure) = failure {
            if let Some(earlier) = &progress.failure {
                failure.first_index = failure.first_index.min(earlier.first_index);
            }
            progress.failure = Some(failure);
        } else if let Some(reason) = self.refresh.find_failure() {
            self.show_failed_refresh(reason, progress);
        } else if self.machine.status() == Status::UpToDate
            && !self.refresh.is_owed()
            && let Some((view, _)) = &self.rendering
        {
            progress.applied = view.index;
            progress.failure = None;
        }
        self.show_order(progress);
    }

    fn show_failed_refresh(&self, reason: &str, progress: &mut HookProgress) {
        // The cluster takes the failures of a hook with turns from its steps, and a refresh has none.
        if self.settings.has_rollout() {
            progress.inability = Some(reason.to_owned());
        } else if let Some((view, _)) = &self.rendering {
            let earlier = progress.failure.as_ref();
            progress.failure = Some(HookFailure {
                first_index: earlier.map_or(view.index, |earlier| earlier.first_index),
                index: view.index,
                reason: reason.to_owned(),
                is_rolling_back: false,
                seen: None,
            });
        }
    }

    /// Adds what the machine does not know to one of its requests.
    pub(super) fn complete_request(&self, mut request: Request, facts: &HostFacts) -> Box<Request> {
        let hook = request.hook.get_or_insert_default();
        hook.is_edited = Some(self.is_edited(facts));
        hook.restarted.clone_from(&self.evidence.restarted);
        hook.baseline = Some(self.evidence.baseline.unwrap_or_default());

        if let RolloutStep::Failed { .. } = request.step {
            let cause = hook.cause.insert(self.machine.find_cause());
            hook.failed_step = String::from(cause.step.to_failure_name());
        }

        if let RolloutStep::Applied { view } = &request.step
            && let Some(reason) = self.find_objection(hook.has_held)
        {
            request.step = RolloutStep::Unable {
                view: view.clone(),
                reason: reason.to_owned(),
            };
        }
        Box::new(request)
    }

    /// Returns why the host must not count as up to date, although it has the current files.
    fn find_objection(&self, ends_turn: bool) -> Option<&str> {
        // A client's hook holds up no other host, and has no queue status.
        self.machine.queue_status()?;

        if ends_turn {
            None
        } else if self.is_file_outdated {
            Some("its edited hook file is not in effect; run etcdctl hook check there")
        } else {
            self.refresh.find_failure().map(String::as_str)
        }
    }

    /// Returns whether a local edit is untried. If the next key change fails, the coordinator must
    /// suspect that edit as well.
    pub(super) fn is_edited(&self, facts: &HostFacts) -> bool {
        if self.settings.is_from_key {
            return false;
        }

        let has_other_sources = match &self.evidence.sources {
            Some(passed) => !self.sources.is_empty() && *passed != self.sources,
            None => facts.has_never_passed,
        };
        has_other_sources
            || self
                .evidence
                .has_untried_commands(&self.settings.definition)
            || self.evidence.has_doubtful_limit(&self.settings.definition)
    }

    fn find_failure(&self) -> Option<HookFailure> {
        if self.cutoff.is_some() || self.machine.is_current() {
            return None;
        }

        // Replace a template's `fail(...)` message with a generic text, because the message may
        // contain a secret value.
        let mut failure = self.machine.find_failure()?;
        if self.machine.find_cause().kind == CauseKind::FailCall {
            failure.reason = String::from("template not rendered");
        }
        Some(failure)
    }
}
