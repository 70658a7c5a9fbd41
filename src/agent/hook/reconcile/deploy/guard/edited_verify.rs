//! Tests an edited `verify` command against the running service, so that a mistake in the command
//! is not blamed on the next key change.

use std::time::{Duration, Instant};

use super::Guard;
use crate::agent::hook::command::Outcome;
use crate::agent::hook::reconcile::deploy::process::TurnProcess;
use crate::agent::hook::reconcile::plan::StatePlan;
use crate::agent::hook::reconcile::rendering::prepare::Prepared;
use crate::agent::hook::reconcile::storage::record::RenderRecord;
use crate::agent::hook::shutdown::Stage;
use crate::agent::hook::status;
use crate::util::backoff::Backoff;

/// The backoff for retrying a failed `verify`. A retry can pass once the service has started or has been repaired.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The retry state of a `verify` command that was edited, and has not passed on this host since the
/// edit.
pub(super) struct EditedVerify {
    due: Instant,
    backoff: Backoff,
    /// The reason why the edited `verify` failed when it was tested against the running service.
    failure: Option<String>,
}

impl EditedVerify {
    /// Detects at startup whether the `verify` command was edited since it last passed, and so
    /// needs a test run. Returns `None` if no test run is needed.
    pub(super) fn detect(plan: &StatePlan, record: &mut RenderRecord) -> Option<Self> {
        // Two kinds of hook need no test run. A hook that is not guarded has no `verify`. A hook
        // that is defined in a key tests an edited `verify` during its turn instead.
        if !plan.is_guarded() || plan.hook.source.is_some() {
            record.evidence.verified = None;
            return None;
        }

        // Releases older than 0.4.0 did not record a digest of the `verify` command. Without a
        // digest, assume that the command is unchanged, so that an upgrade alone does not run it.
        let present = plan.digest_verify();
        let is_edited = record
            .evidence
            .verified
            .as_ref()
            .is_some_and(|passed| *passed != present);
        if !is_edited || plan.verify.is_none() || record.has_never_passed() {
            record.evidence.verified = Some(present);
            return None;
        }

        Some(Self {
            due: Instant::now(),
            backoff: RETRIES,
            failure: None,
        })
    }
}

impl Guard {
    /// Returns when to test an edited `verify` command against the running service. The test keeps
    /// a mistake in the command from being blamed on the next key change.
    ///
    /// Returns `None` if there is no edit, or it cannot be tested now.
    pub(super) fn find_verify_due(&self) -> Option<Instant> {
        // Wait while the hook is paused or a change is pending. The edited `verify` might pass only
        // with the new files.
        if !self.machine.is_current() || self.is_held {
            return None;
        }
        Some(self.edited_verify.as_ref()?.due)
    }

    /// Returns the error from testing an edited `verify` command against the last good files, if
    /// that test failed.
    pub(super) fn find_verify_failure(&self) -> Option<&String> {
        self.edited_verify.as_ref()?.failure.as_ref()
    }

    /// Tests an edited `verify` by running it once, and reports the result. Does not run the hook's
    /// main command.
    pub(super) async fn try_edited_verify(&mut self) {
        self.update(|status| status.running_since = Some(status::now()));
        let outcome = self.run_verify().await;
        self.update(|status| status.running_since = None);

        match outcome {
            Some(outcome) if outcome.is_success() => {
                self.print("the edited verify has passed");
                self.accept_verify().await;
            }
            Some(outcome) => self.reject_verify(&outcome).await,
            None => {}
        }
        self.machine.repeat(Instant::now());
    }

    /// Tests an edited `verify` command before a change, while the last good files are still in
    /// place. If the command fails even with those files, a later rollback skips `verify`.
    pub(super) async fn probe_edited_verify(&mut self) {
        let is_untried = self.edited_verify.is_some() && self.find_verify_failure().is_none();
        if !is_untried || !self.attempt.plan.rolls_back || self.attempt.record.is_command_pending {
            return;
        }

        if self.attempt.probe_service().await == Some(false)
            && let Some(edited) = &mut self.edited_verify
        {
            edited.failure = Some(String::from(
                "edited verify: fails with the last good files",
            ));
        }
    }

    /// Records in the state file that an edited `verify` command has passed. Does nothing if
    /// `verify` was not edited.
    pub(super) async fn accept_verify(&mut self) {
        if self.edited_verify.take().is_some() {
            self.attempt.record.evidence.verified = Some(self.attempt.plan.digest_verify());
            // Ignore a failed save, because the only consequence is that `verify` runs again at the
            // next start.
            let _ = self.attempt.save().await;
        }
    }

    async fn reject_verify(&mut self, outcome: &Outcome) {
        let reason = format!("edited verify: {}", outcome.summary());
        self.report_failure("verify", reason.clone(), self.attempt.output.take())
            .await;
        self.update(|status| status.fail(reason.clone(), status::now()));

        if self.find_verify_failure() != Some(&reason) {
            self.print(&format!(
                "the edited verify {outcome}; nothing was restarted; correct the hook file, or repair the service"
            ));
        }
        if let Some(edited) = &mut self.edited_verify {
            edited.failure = Some(reason);
            edited.due = Instant::now() + edited.backoff.next_delay();
        }
    }

    /// Runs `verify` once. Returns `None` if the run is cancelled, which happens when the hook
    /// stops or its rendered files change.
    async fn run_verify(&mut self) -> Option<Outcome> {
        self.attempt.refresh_context();
        let verify = self.attempt.plan.verify.as_ref()?;
        let mut process = TurnProcess::start(&self.attempt, verify);
        let started = Instant::now();

        loop {
            if let Some(outcome) = process.wait(Stage::Running).await {
                return Some(outcome);
            }
            if verify
                .timeout
                .is_some_and(|limit| started.elapsed() >= limit)
            {
                process.time_out();
            }

            let is_stopping = *self.attempt.stage.borrow() >= Stage::Stopping;
            if is_stopping || self.has_newer_rendering() {
                process.terminate().await;
                return None;
            }
        }
    }

    fn has_newer_rendering(&self) -> bool {
        let to_digest = |prepared: &Prepared| prepared.digest.clone();
        let present = self.turn.deferred.as_ref().or(self.prepared.as_ref());
        self.targets.borrow().as_ref().map(to_digest) != present.map(to_digest)
    }
}
