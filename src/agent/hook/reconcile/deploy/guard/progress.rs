//! Reports which key changes the hook has applied or failed to apply. The leader derives each
//! change's outcome from these reports.

use super::Guard;
use crate::agent::rollout::{Outcome, Status};
use crate::fleet::rollout::progress::{HookFailure, HookProgress};

impl Guard {
    /// Publishes the hook's progress in applying its keys, including any failure. Call this only
    /// between attempts to apply them, because it reports that no attempt is running.
    pub(super) fn show_progress(&self) {
        let record = &self.attempt.record;
        let present = &self.turn.sources.digest;
        let is_edited = match &record.evidence.sources {
            Some(passed) => !present.is_empty() && passed != present,
            None => record.has_never_passed(),
        };

        // Report the hook as edited until its new commands have succeeded once. They first run at
        // the next key change. If they fail then, the coordinator must suspect the edit as well as
        // the key change.
        let has_untried_commands = record.evidence.has_untried_commands(&self.definition)
            || record.evidence.has_doubtful_limit(&self.definition);

        // Report a local fault, such as a full disk, as `inability` instead of `failure`, so that
        // the key change is not blamed.
        let mut failure = self.find_failure();
        let mut inability = self.machine.find_inability().cloned();
        if self.cause.is_host_at_fault
            && let Some(failure) = failure.take()
        {
            inability = Some(failure.reason);
        }

        let is_local = self.attempt.plan.hook.source.is_none();
        let is_up_to_date = self.machine.status() == Status::UpToDate;
        self.update_progress(|progress| {
            progress.attempt = None;
            progress.is_edited = is_local && (is_edited || has_untried_commands);
            progress.inability = inability;
            if progress.applied == 0 {
                progress.applied = self.find_saved_index().unwrap_or(0);
            }

            if let Some(mut failure) = failure {
                if let Some(earlier) = &progress.failure {
                    failure.first_index = failure.first_index.min(earlier.first_index);
                }
                progress.failure = Some(failure);
            } else if is_up_to_date && let Some(prepared) = &self.prepared {
                progress.applied = prepared.index;
                progress.failure = None;
            }
        });
    }

    /// Updates the hook's status with the `outcome` of applying the keys at `index`. Call this as
    /// soon as the attempt ends, so that the outcome is reported even if the hook goes straight on
    /// to newer keys.
    pub(super) fn end_attempt(&self, index: u64, outcome: &Outcome) {
        self.update_progress(|progress| match outcome {
            Outcome::Passed => {
                progress.applied = index;
                progress.failure = None;
            }
            Outcome::Untouched(_) | Outcome::Failed(_) | Outcome::Superseded => {
                progress.abandoned = Some(index)
            }
            Outcome::Unable(_) | Outcome::Postponed(_) => {}
        });
    }

    /// Saves the digest of the hook file and its templates, once they have been applied successfully.
    pub(super) async fn note_passed_sources(&mut self) {
        let present = &self.turn.sources.digest;
        let has_passed = self.machine.is_current() && self.edited_verify.is_none() && !self.is_held;

        if has_passed && self.attempt.record.evidence.sources.as_ref() != Some(present) {
            self.attempt.record.evidence.sources = Some(present.clone());
            let commands = self.attempt.plan.digest_commands();
            self.attempt
                .record
                .evidence
                .commands
                .get_or_insert(commands);

            // Ignore an error, because the digests stay in memory and are written with the next
            // save.
            let _ = self.attempt.save().await;
        }
    }

    /// Records a digest of the hook's command, checks, environment and user, so that a later edit
    /// of any of them can be detected. Called after the command and checks have succeeded.
    pub(super) async fn note_passed_commands(&mut self) {
        let evidence = &mut self.attempt.record.evidence;
        let was_untried = evidence.has_untried_commands(&self.definition);
        evidence.note_change(&self.definition, None);

        if was_untried {
            // Ignore a failure to write the state file. The new digest stays in memory, and is
            // written with the next save.
            let _ = self.attempt.save().await;
        }
    }

    pub(super) fn update_progress(&self, change: impl FnOnce(&mut HookProgress)) {
        self.update(|status| {
            if let Some(progress) = &mut status.progress {
                change(progress);
            }
        });
    }

    /// Returns the index of the keys that the hook last applied, according to its state file.
    /// Returns `None` unless that index is known to be valid in the current cluster.
    fn find_saved_index(&self) -> Option<u64> {
        let record = &self.attempt.record;
        let is_same_cluster = record.cluster == self.attempt.client.cluster_id();
        // After a restore from backup, the saved index can be ahead of the current keys.
        let is_past = record.index <= self.prepared.as_ref()?.index;
        (is_same_cluster && is_past).then_some(record.index)
    }

    fn find_failure(&self) -> Option<HookFailure> {
        if self.machine.is_current() {
            let index = self.prepared.as_ref()?.index;
            return Some(HookFailure {
                first_index: index,
                index,
                reason: self.find_verify_failure()?.clone(),
                is_rolling_back: false,
                seen: self.machine.seen(),
            });
        }

        // Replace a template's `fail(...)` message with a generic text, because the message may
        // contain a secret value.
        let mut failure = self.machine.find_failure()?;
        if failure.reason.starts_with("template: ") {
            failure.reason = String::from("template not rendered");
        }
        Some(failure)
    }
}
