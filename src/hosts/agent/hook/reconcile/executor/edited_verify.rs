//! Tests an edited `verify` command against the running service, so that a mistake in the command
//! is not blamed on the next key change.

use std::time::Instant;

use oxetcd_fleet::report::{CauseKind, FailureCause, TurnStep};
use oxetcd_rollout::host::deployer::VerifyResult;

use super::Executor;
use crate::hook::command::Outcome;
use crate::hook::reconcile::deploy::process::TurnProcess;
use crate::hook::reconcile::rendering::prepare::Prepared;
use crate::hook::shutdown::Stage;
use crate::hook::status;

impl Executor {
    /// Tests an edited `verify` by running it once, and reports the result. Does not run the hook's
    /// main command.
    pub(super) async fn try_edited_verify(&mut self) {
        self.update(|status| status.running_since = Some(status::now()));
        let outcome = self.run_verify().await;
        self.update(|status| status.running_since = None);

        let result = match outcome {
            Some(outcome) if outcome.is_success() => {
                self.print("the edited verify has passed");
                VerifyResult::Passed
            }
            Some(outcome) => VerifyResult::Failed(self.reject_verify(&outcome).await),
            None => VerifyResult::Cancelled,
        };
        self.deployer.tested_verify(result, Instant::now());
    }

    /// Reports the failure of an edited `verify`, and returns the reason.
    async fn reject_verify(&self, outcome: &Outcome) -> String {
        let reason = format!("edited verify: {}", outcome.summary());
        let cause = FailureCause::new(CauseKind::Other, TurnStep::Health);
        let prepared = self.prepared.as_ref();
        let output = self.applier.runner.output.take();
        self.failures
            .report(&self.applier, prepared, cause, reason.clone(), output)
            .await;
        self.update(|status| status.fail(reason.clone(), status::now()));

        if self.deployer.find_verify_failure() != Some(&reason) {
            self.print(&format!(
                "the edited verify {outcome}; nothing was restarted; correct the hook file, or repair the service"
            ));
        }
        reason
    }

    /// Runs `verify` once. Returns `None` if the run is cancelled, which happens when the hook
    /// stops or its rendered files change.
    async fn run_verify(&mut self) -> Option<Outcome> {
        self.applier.refresh_context();
        let verify = self.applier.plan.verify.as_ref()?;
        let mut process = TurnProcess::start_verify(&self.applier, verify);

        loop {
            if let Some(outcome) = process.wait(Stage::Running).await {
                return Some(outcome);
            }
            if let Some(limit) = verify.timeout {
                process.enforce(limit);
            }

            let is_stopping = self.applier.is_stopping();
            if is_stopping || self.has_newer_rendering() {
                process.terminate().await;
                return None;
            }
        }
    }

    pub(super) fn has_newer_rendering(&self) -> bool {
        let to_digest = |prepared: &Prepared| prepared.digest.clone();
        let present = self.turn.deferred.as_ref().or(self.prepared.as_ref());
        self.targets.borrow().as_ref().map(to_digest) != present.map(to_digest)
    }
}
