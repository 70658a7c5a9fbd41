//! Runs a trial, and passes its result to the deployer, the hook's status and the log.

use std::time::Instant;

use oxetcd_fleet::rollout::Phase;
use oxetcd_rollout::host::TrialOutcome;
use oxetcd_rollout::host::deployer::{Fault, FaultKind, Trial, TrialKind, end_attempt};

use super::packages::explain_held_daemons;
use super::show::mark_harmless;
use super::{Executor, Passed};
use crate::hook::install::deploy::ApplyError;
use crate::hook::install::writable::is_disk_read_only;
use crate::hook::output::Signature;
use crate::hook::status;

impl Executor {
    pub(super) async fn run_trial(&mut self, trial: &mut Trial) {
        self.passed = None;
        self.applier.refresh_context();

        match trial.kind {
            TrialKind::Change | TrialKind::Checks => self.apply(trial).await,
            TrialKind::Refresh => Box::pin(self.refresh(trial)).await,
            TrialKind::Rollback => self.roll_back(trial).await,
            TrialKind::Recreate => self.recreate(trial).await,
            TrialKind::Restart => self.restart(trial).await,
        }

        let follower = self.applier.postponed_by.take();
        self.update_progress(|progress| progress.postponed_by = follower);
    }

    async fn apply(&mut self, trial: &mut Trial) {
        self.show(false);
        let Some(prepared) = &self.prepared else {
            return;
        };
        let digest = prepared.digest.clone();
        let index = prepared.index;

        // Record the start time, so that a failure report can quote the systemd journal from that
        // point. Do not reset the time on a retry, because a retry might log only that systemd
        // refused another start.
        if !self.applier.record.is_command_pending {
            self.failures.since = status::now();
        }
        self.update_progress(|progress| {
            progress.attempt = Some(index);
            progress.needs_repair_at = None;
        });

        let announcer = self.applier.record.site.announcer.clone();
        self.own_writes.send_replace(None);
        let result = self.run_steps(trial).await;
        let has_written =
            result.is_ok() && trial.has_acted || self.applier.record.is_command_pending;
        let written = has_written.then(|| self.applier.plan.signature_of_writes());
        self.own_writes
            .send_replace(Some(written.unwrap_or_default()));

        let result = match result {
            Ok(()) => {
                self.keep_passed(Some(digest));
                self.forget_refusal();
                // The first announcer of an adopted service alters nothing that ran before.
                if announcer.is_some() && announcer != self.applier.record.site.announcer {
                    self.update_progress(|progress| progress.reannounced_at = Some(index));
                }
                self.turn.has_only_checked =
                    self.applier.plan.is_service() && trial.kind == TrialKind::Checks;
                self.update(|status| {
                    if trial.has_acted || status.failing.is_some() {
                        status.succeed(status::now());
                    }
                });
                Ok(())
            }
            Err(error @ ApplyError::NewOwner) => return self.interrupt(&error),
            Err(error) if error.is_shutdown() => return self.interrupt(&ApplyError::Interrupted),
            Err(error) => Err(self.fail_change(&error).await),
        };

        if let Some(outcome) = self.finish(trial, result) {
            self.update_progress(|progress| end_attempt(progress, index, &outcome));
            self.end_order(trial, &outcome);
        }
        if self.applier.plan.is_guarded() {
            self.observe().await;
        }
    }

    async fn refresh(&mut self, trial: &mut Trial) {
        self.show(false);
        if !self.applier.record.is_command_pending {
            self.failures.since = status::now();
        }

        self.own_writes.send_replace(None);
        let result = self.run_refresh(trial).await;
        let written = self.applier.plan.signature_of_writes();
        self.own_writes.send_replace(Some(written));

        let result = match result {
            Ok(()) => {
                if trial.has_acted {
                    self.update(|status| status.succeed(status::now()));
                }
                Ok(())
            }
            Err(error) if error.is_shutdown() => return self.interrupt(&ApplyError::Interrupted),
            Err(error) => Err(self.fail_change(&error).await),
        };
        self.finish(trial, result);
        self.observe().await;
    }

    /// Fails the change to the keys at `index` before it has a turn.
    pub(super) async fn reject(&mut self, error: &ApplyError, index: u64) {
        let fault = self.fail_change(error).await;
        self.deployer.reject(fault, Instant::now());
        self.update_progress(|progress| progress.abandoned = Some(index));
    }

    async fn fail_change(&mut self, error: &ApplyError) -> Fault {
        let mut fault = to_fault(error);
        if matches!(fault.kind, FaultKind::Cancelled | FaultKind::Superseded) {
            self.print(&error.to_string());
            return fault;
        }

        // If a fault of this host's disk explains the error, the change may be good.
        let applier = &self.applier;
        let mut has_become_read_only = false;
        if let ApplyError::Write(error) = error {
            has_become_read_only = is_disk_read_only(&applier.plan, &applier.record, error);
            if has_become_read_only || error.has_errno(nix::Error::EIO) {
                fault.kind = FaultKind::Disk;
            }
        }

        if fault.kind != FaultKind::Postponed {
            if applier.plan.stops && fault.kind != FaultKind::MissingKeys {
                self.code = Some(error.code());
            }

            let mut text = error.take_output(&applier.runner.output);
            if let Some(note) = explain_held_daemons(applier, error).await {
                text = format!("{}\n{note}\n", text.trim_end());
            }
            let prepared = self.prepared.as_ref();
            let reporting =
                self.failures
                    .report(applier, prepared, error.to_cause(), error.summary(), text);
            self.turn.failure = Some(reporting.await);
        }

        self.fail(error);
        if has_become_read_only {
            self.update_progress(|progress| progress.needs_repair_at = progress.attempt);
        }
        if !self.applier.record.is_command_pending {
            self.applier.record.forget_services();
        }
        fault
    }

    async fn roll_back(&mut self, trial: &mut Trial) {
        self.show(false);
        let result = if self.claims.get().is_none() {
            Err(Fault::new(
                FaultKind::Failure,
                "another hook writes its files",
            ))
        } else {
            self.own_writes.send_replace(None);
            let restored = self.run_steps(trial).await;
            self.own_writes.send_replace(Some(Signature::new()));

            match restored {
                Ok(()) => Ok(()),
                Err(error) if error.is_shutdown() => {
                    return self.interrupt(&ApplyError::Interrupted);
                }
                Err(error) => {
                    self.fail(&error);
                    Err(to_fault(&error))
                }
            }
        };

        if result.is_ok() {
            self.keep_passed(None);
            // If an undo has arrived meanwhile, the hook's status never becomes `rolled back`.
            self.update_progress(|progress| mark_harmless(progress, Phase::RolledBack));
        }
        self.finish(trial, result);
        self.observe().await;
    }

    async fn recreate(&mut self, trial: &mut Trial) {
        let mut result = self.renew_good_files().await;
        if result.is_ok() {
            result = self.run_steps(trial).await;
        }
        let result = result.and(self.applier.save().await);
        if let Err(error) = &result {
            self.fail(error);
        }
        self.finish(trial, result.map_err(|error| to_fault(&error)));
    }

    async fn restart(&mut self, trial: &mut Trial) {
        let result = self.run_steps(trial).await;
        self.finish(trial, result.as_ref().copied().map_err(to_fault));

        match result {
            Ok(()) => self.observe().await,
            Err(error) => self.print(&format!("warning: {error}")),
        }
    }

    fn finish(&mut self, trial: &Trial, result: Result<(), Fault>) -> Option<TrialOutcome> {
        self.update(|status| status.running_since = None);
        let facts = self.applier.to_recorded_facts();
        let outcome = self.deployer.finish(trial, result, &facts, Instant::now());

        self.is_rolling_back.set(self.deployer.is_rolling_back());
        outcome
    }

    pub(super) fn keep_passed(&mut self, digest: Option<String>) {
        if self.applier.plan.is_guarded() {
            let signature = self.applier.plan.signature_of_files();
            self.passed = Some(Passed { digest, signature });
        }
    }

    /// Makes the hook exit without finishing its current change. The next start resumes the change,
    /// as after a crash.
    fn interrupt(&mut self, cause: &ApplyError) {
        self.print(&cause.to_string());
        self.update(|status| status.running_since = None);
        self.code = Some(0);
    }
}

fn to_fault(error: &ApplyError) -> Fault {
    let kind = if error.is_of_disk() {
        FaultKind::Disk
    } else if matches!(error, ApplyError::Held(_)) {
        FaultKind::MissingKeys
    } else if matches!(error, ApplyError::Postponed(_)) {
        FaultKind::Postponed
    } else if matches!(error, ApplyError::Cancelled) {
        FaultKind::Cancelled
    } else if matches!(error, ApplyError::Superseded) {
        FaultKind::Superseded
    } else {
        FaultKind::Failure
    };

    let mut fault = Fault::new(kind, &error.summary());
    fault.cause = error.to_cause();
    fault
}
