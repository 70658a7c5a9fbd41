//! Carries out the steps of a trial, in the order that the deployer chooses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use oxetcd_fleet::report::TurnStep;
use oxetcd_fleet::rollout::UntriedSteps;
use oxetcd_hookfile::site::find_announcer;
use oxetcd_rollout::host::deployer::{Step, Trial, TrialKind, Update};

use super::Executor;
use crate::health::count_restarts;
use crate::hook::install::balancer::Installed;
use crate::hook::install::deploy::activate::{Activation, TrialTerms};
use crate::hook::install::deploy::contact::{
    ContactWatch, confirm_early, note_baseline, note_losses,
};
use crate::hook::install::deploy::survival::has_lost_unit;
use crate::hook::install::deploy::{Applier, ApplyError, StagedChange};
use crate::hook::install::durability::StepWrites;
use crate::hook::install::setup::owed_starts::OwedStarts;
use crate::hook::install::setup::start_owed_units;
use crate::hook::install::site::overwrite::note_prepared_files;
use crate::hook::install::units::unit_states::{is_any_down, list_site_units};
use crate::hook::process::shutdown::{Stage, run_until};
use crate::hook::status;
use crate::hook::status::step_log::TrialStyle;

/// The intermediate results of the steps. Dropping it discards the files that are not yet in place.
#[derive(Default)]
struct Work {
    activation: Option<Box<Activation>>,
    staged: Option<StagedChange>,
    /// The digest of the staged files and the settings.
    digest: String,
    /// Whether the checks that need the new files in place wait for the withdrawal.
    is_check_deferred: bool,
    /// Whether the trial has reached the commands that no rollback reverses.
    has_begun_prepare: bool,
    /// The writes of a site's turn since its preparation, whose commands sync their own.
    writes: Option<StepWrites>,
}

impl Work {
    fn staged(&mut self) -> &mut StagedChange {
        self.staged.as_mut().expect("the files are staged first")
    }

    async fn install(&mut self, applier: &mut Applier) -> Result<(), ApplyError> {
        let change = self.staged();
        if change.has_new_content() {
            applier.runner.output.begin_step(TurnStep::Files);
        }
        applier.replace(change).await?;
        applier.log_written(change);

        // Copy the files for a later rollback now, because other programs may change them while the
        // command runs.
        applier.capture(change).await?;

        let service_lock = change.service_lock.take();
        let obsolete_units = change.obsolete_units.clone();
        if let Some(activation) = &mut self.activation {
            activation.service_lock = service_lock;
            activation.obsolete_units = obsolete_units;
        }
        Ok(())
    }

    async fn commit(&mut self, applier: &mut Applier, trial: &Trial) -> Result<(), ApplyError> {
        if trial.kind == TrialKind::Checks {
            applier.log(
                "the files are in place and have passed the new hook's checks; ran no command",
            );
        }

        if let Some(command) = applier.plan.digest_prepare()
            && trial.kind != TrialKind::Refresh
        {
            applier.record.preparation.note_pass(command);
        }
        if !applier.plan.hook.packages().is_empty() {
            // Forget the starts that this turn has made.
            let settling = applier.on_disk(|plan, _| OwedStarts::read(plan)?.settle());
            applier.warn_on_error(settling.await);
        }

        let mut change = self.staged.take().expect("the files are staged first");
        if applier.balancer.is_some() {
            // The files may list other instances than when they were installed.
            applier.capture(&mut change).await?;
        }

        match applier.pass(change).await {
            // If the hook's state cannot be saved, log a warning instead of failing the change. The
            // service is healthy, and the save is retried later.
            Err(error) if applier.plan.is_guarded() => {
                applier.log(&format!("warning: {error}"));
                Ok(())
            }
            saved => saved,
        }
    }
}

impl Executor {
    /// Shows the hook as running, and runs the steps of `trial` until one fails.
    pub(super) async fn run_steps(&mut self, trial: &mut Trial) -> Result<(), ApplyError> {
        self.update(|status| status.running_since = Some(status::now()));
        let present = Arc::clone(&self.applier.plan);
        if trial.kind.is_return() {
            self.applier.plan = present.for_rollback(&self.applier.record);
        }

        self.applier.runner.output.begin_trial(TrialStyle {
            is_rollback: trial.kind == TrialKind::Rollback,
            keeps_ended: present.is_service(),
        });

        let mut work = Work::default();
        let mut result = Ok(());
        while result.is_ok()
            && let Some(step) = self
                .deployer
                .advance(trial, &self.applier.to_recorded_facts())
        {
            // The baseline must reach the disk with the record that precedes the new files.
            self.applier.record.evidence.baseline = self.deployer.evidence().baseline;
            result = Box::pin(self.run_step(step, trial, &mut work)).await;
            self.applier.runner.output.end_step();

            let precedes_check = matches!(step, Step::Prepare | Step::Stage | Step::KeepGoodFiles);
            if precedes_check && result.as_ref().is_err_and(ApplyError::fails_turn) {
                let granted = &trial.terms.granted;
                self.applier.withdraw_after_failed_undo(granted).await;
            }
        }

        // A postponement gives the turn to the next host, so rule out that `prepare` is its cause.
        if work.has_begun_prepare && matches!(result, Err(ApplyError::Postponed(_))) {
            drop(work);
            result = Box::pin(confirm_early(&mut self.applier)).await.and(result);
        }
        if let Err(ApplyError::Contact(path)) = &result {
            trial.findings.lost_contact = Some(*path);
        }

        if result.is_ok() {
            Box::pin(self.drift.compare_after_turn(&mut self.applier, trial)).await;
        }
        self.applier.plan = present;
        Box::pin(note_losses(&mut self.applier, trial)).await;
        self.applier.runner.output.end_trial();
        result
    }

    async fn run_step(
        &mut self,
        step: Step,
        trial: &mut Trial,
        work: &mut Work,
    ) -> Result<(), ApplyError> {
        if !matches!(step, Step::NoteServices | Step::ProbeBefore | Step::Prepare) {
            Box::pin(
                self.preparer()
                    .begin_turn(&mut work.writes, trial.kind.is_return()),
            )
            .await?;
        }

        if matches!(step, Step::Commit | Step::CommitRollback) {
            Box::pin(self.preparer().sync_turn(work.writes.take())).await?;
        } else if matches!(step, Step::Prepare | Step::Stage) && self.applier.plan.is_service() {
            Box::pin(self.inspect_host(step)).await?;
        }

        let applier = &mut self.applier;
        match step {
            Step::NoteServices => {
                Box::pin(self.count_restarts(trial)).await?;
                Box::pin(note_baseline(&mut self.applier)).await;
                self.applier
                    .note_services(trial.terms.must_withdraw)
                    .await?;

                // Excuse this host only if another one can test the change.
                trial.findings.has_hidden_fault = !trial.terms.granted.replaceable.is_empty()
                    && Box::pin(self.applier.is_broken_behind_redirect()).await;
            }
            Step::ProbeBefore | Step::ProbeInterrupted => {
                trial.findings.passes = applier.probe_service().await
            }
            Step::Prepare => {
                work.has_begun_prepare = true;
                let result = Box::pin(self.run_prepare(trial)).await;
                result.and(note_prepared_files(&self.applier.plan).await)?;
            }
            Step::Stage => self.stage(trial, work).await?,
            Step::KeepGoodFiles => {
                let proven = trial.terms.proven.as_deref();
                applier.keep_good_files(work.staged(), proven).await?;
            }
            Step::Check => {
                work.staged().is_forced = trial.terms.is_forced;
                // Withdraw a site's instance first, because it may read its files for each request.
                work.is_check_deferred = applier.plan.is_service()
                    && applier.plan.withholds()
                    && !trial.terms.is_resumed;
                if work.is_check_deferred {
                    // The checks count as passed only with the whole change, because they have yet to run.
                    trial.findings.has_checked_all = false;
                } else {
                    Box::pin(self.check(trial, work)).await?;
                }
            }
            Step::CheckInPlace => {
                applier.check_in_place().await?;

                // Start the held daemons of the listed packages here, because this turn runs no command.
                let runner = &applier.runner;
                let starting = Box::pin(start_owed_units(&applier.plan, &[], runner));
                runner
                    .run_named("the start of the daemons", starting)
                    .await?;
            }

            Step::Withdraw => {
                applier
                    .record
                    .forget_ending_announcements(&applier.plan, &[]);
                Box::pin(self.end_if_cancelled(trial, work)).await?;
                Box::pin(self.plan_units(trial, work)).await?;
                if let (Some(prepared), false) = (&self.prepared, trial.kind.is_return()) {
                    Box::pin(self.applier.plan_health_check(prepared.index)).await?;
                }
                if self.applier.plan.restarts_units() {
                    self.deployer.hold_after_restart(trial);
                }

                // The old announcer may check a port or a path that no longer exists, and so never
                // pass again. `replace_after_checks` waits for the new one.
                let runs_obsolete_announcer = trial.kind == TrialKind::Checks
                    && self.applier.plan.has_stale_announcer(&self.applier.record);
                let mut terms = self.to_terms(trial);
                terms.expects_arrivals &= !runs_obsolete_announcer;

                let withdrawing = self.applier.withdraw(&terms, trial.terms.is_resumed);
                work.activation = Some(withdrawing.await?);
            }
            Step::Replace if trial.kind == TrialKind::Checks => {
                Box::pin(self.replace_after_checks(trial, work)).await?
            }
            Step::Replace => {
                Box::pin(self.end_if_cancelled(trial, work)).await?;
                if work.is_check_deferred {
                    Box::pin(self.check(trial, work)).await?;
                    Box::pin(self.end_if_cancelled(trial, work)).await?;
                }
                work.install(&mut self.applier).await?;
            }
            Step::Activate => self.activate(trial, work).await?,
            Step::Commit => work.commit(applier, trial).await?,

            Step::MarkPending => applier.mark_pending().await,
            Step::ProbeRecovery => {
                trial.findings.has_recovered =
                    !applier.lacks_good_files().await && applier.has_recovered().await;
            }
            Step::ChooseFiles => {
                applier
                    .choose_rollback_files(trial.terms.prefers_proven)
                    .await;
                self.renew_good_files().await?;
            }
            Step::Restore => {
                // Put the present instances into the last good files, without loading the failed ones.
                applier.note_installed(Installed::Unusable);
                applier.follow_backends().await;

                applier.runner.output.begin_step(TurnStep::Files);
                Box::pin(applier.stop_added_units()).await?;
                let before = applier.record.files.clone();
                applier.restore().await?;
                Box::pin(applier.plan_restored_units(&before)).await?;
            }
            Step::CommitRollback => applier.commit_rollback().await,
        }
        Ok(())
    }

    /// Finds out whether a unit that has just crashed is in a crash loop, which takes up to 20 s.
    async fn count_restarts(&mut self, trial: &mut Trial) -> Result<(), ApplyError> {
        if self.applier.record.is_command_pending {
            return Ok(());
        }

        // A further unit may exit on purpose. If it is in a loop, the announcer has already failed.
        let hook = &self.applier.plan.hook;
        let mut units = hook.site_units().to_vec();
        units.retain(|unit| trial.terms.granted.is_degraded || hook.site_unit() == Some(unit));

        let stage = self.applier.stage.clone();
        let counting = Box::pin(run_until(stage, Stage::Stopping, count_restarts(&units)));
        let count = self.preparer().follow_during(counting).await;
        trial.findings.restarts = count.ok_or(ApplyError::Interrupted)?;
        if trial.findings.restarts > 0 {
            self.turn.renew(&self.applier, trial).await?;
        }
        Ok(())
    }

    async fn run_prepare(&mut self, trial: &mut Trial) -> Result<(), ApplyError> {
        let Some(prepared) = &self.prepared else {
            return Ok(());
        };
        // Do nothing irreversible for a change that is certain to fail.
        let files = prepared.files.clone().map_err(ApplyError::Prepare)?;

        if self.preparer().run(&files).await? {
            // The commands can take minutes, in which the fleet may have changed.
            self.turn.renew(&self.applier, trial).await?;
        }
        Ok(())
    }

    async fn stage(&mut self, trial: &mut Trial, work: &mut Work) -> Result<(), ApplyError> {
        let prepared = self.prepared.clone().expect("a change has rendered files");
        let applier = &mut self.applier;
        // A command that ran before a restart was requested does not count for that restart.
        let restart = trial.terms.restart.as_deref().unwrap_or_default();
        work.digest = applier.plan.digest_try(&prepared.digest) + restart;

        let holding = applier.record.holding.take();
        applier.good.proven = None;
        applier.good.save(&applier.plan).await?;
        let change = applier.stage_update(prepared, trial.terms.update).await?;
        applier
            .record
            .forget_ending_announcements(&applier.plan, &change.obsolete_units);

        let found = &mut trial.findings;
        found.untried = applier.plan.find_untried_steps(&applier.record);
        found.has_changes = change.needs_command();
        if change.has_new_content() && !found.has_changes {
            // Only the files of hand-written announcers change.
            found.untried = found.untried.max(UntriedSteps::Checks);
        }
        let only_adopts = !found.has_changes && applier.plan.is_adopting(&applier.record);
        if only_adopts
            && (applier.plan.has_untried_start_commands(&applier.record)
                || Box::pin(is_any_down(list_site_units(&applier.plan.hook))).await?)
        {
            // A new service must start its units and run its start commands, even if no file changes.
            found.untried = UntriedSteps::Command;
        }
        found.was_interrupted = holding.as_ref() == Some(&work.digest) && change.new.is_empty();
        found.has_checked_all = change.has_checked_every_file(&applier.plan);
        work.staged = Some(change);
        Ok(())
    }

    /// Discards the staged files if they are no longer wanted, and returns the unchanged instance to its balancers.
    async fn end_if_cancelled(&mut self, trial: &Trial, work: &mut Work) -> Result<(), ApplyError> {
        // A hook without files has nothing to cancel, because its command reads the latest keys.
        let has_newer_files = self.applier.plan.has_templates() && self.has_newer_rendering();
        let is_unwanted = self.applier.is_ending() || has_newer_files;
        if !is_unwanted || !self.deployer.can_cancel(trial) {
            return Ok(());
        }

        work.staged = None;
        if !self.applier.record.is_command_pending {
            self.applier.return_unchanged().await;
            self.applier.record.forget_services();
        }
        Err(ApplyError::Cancelled)
    }

    /// Runs the checks that need the new files in place.
    async fn run_checks(&self, work: &mut Work) -> Result<(), ApplyError> {
        let change = work.staged();
        self.applier.check_together(change).await?;
        if let Some(prepared) = &self.prepared
            && let Ok(files) = &prepared.files
        {
            Box::pin(change.check_units(&self.applier.plan, &self.applier.client, files)).await?;
        }
        Ok(())
    }

    /// Runs those checks. If one fails, the unchanged instance belongs in its balancers, unless it runs
    /// a change that is being undone.
    async fn check(&mut self, trial: &Trial, work: &mut Work) -> Result<(), ApplyError> {
        let result = self.run_checks(work).await;
        if result.is_err() {
            work.staged = None;
            let granted = &trial.terms.granted;
            self.applier.withdraw_after_failed_undo(granted).await;
            if work.is_check_deferred {
                self.applier.return_unchanged().await;
            }
        }
        result
    }

    /// Decides what the turn does to the units in `reload` or `restart`.
    async fn plan_units(&mut self, trial: &Trial, work: &Work) -> Result<(), ApplyError> {
        if trial.kind == TrialKind::Checks {
            return Ok(());
        }
        let Some(change) = &work.staged else {
            return self.applier.plan_units(None).await;
        };

        Box::pin(self.applier.note_created_units(&change.new)).await;

        let mut paths = BTreeSet::from_iter(change.new.iter().map(|file| file.dest.clone()));
        if trial.terms.restart.is_some() || trial.terms.update == Update::Drift {
            // Include the restored paths, because a unit with `reload` must restart for its unit file.
            let drift = self.applier.record.drift.iter();
            let unread = drift.filter(|(_, change)| !change.running_units.is_empty());
            paths.extend(unread.map(|(dest, _)| dest.clone()));
        }

        let is_plain_edit =
            trial.findings.untried != UntriedSteps::Command && trial.terms.restart.is_none();
        self.applier
            .record
            .note_changed_paths(&self.applier.plan, paths, is_plain_edit);

        let index = self.prepared.as_ref().map_or(0, |prepared| prepared.index);
        self.applier.plan_units(Some(index)).await
    }

    /// Installs what needs no command. A site's announcer changes only now, so that a wrong health
    /// check never withdraws a working instance.
    async fn replace_after_checks(
        &mut self,
        trial: &mut Trial,
        work: &mut Work,
    ) -> Result<(), ApplyError> {
        // A balancer may have followed its backends since the files were staged.
        if self.applier.balancer.is_some() {
            work.staged = None;
            self.refresh_edit().await?;
            self.stage(trial, work).await?;
            if trial.findings.has_changes {
                return Err(ApplyError::Postponed(String::from(
                    "the files have changed during the checks",
                )));
            }
        }

        work.install(&mut self.applier).await?;
        if !self.applier.plan.has_stale_announcer(&self.applier.record) {
            return Ok(());
        }

        // Keep the turn until the instance is announced again.
        self.applier.load_announcer(false).await?;
        let terms = TrialTerms {
            hold: Duration::ZERO,
            ..self.to_terms(trial)
        };
        work.activation = Some(self.applier.withdraw(&terms, true).await?);
        let result = self.activate(trial, work).await;
        if result.is_err() {
            // No rollback follows a turn without a command, so return to the previous announcer here.
            self.applier.mark_announcer_stale().await;
            let plan = Arc::clone(&self.applier.plan);
            if let Some(previous) = plan.find_previous(&self.applier.record)
                && let Some(announcer) = find_announcer(&previous.hook)
            {
                let started = Box::pin(self.applier.start_announcer(announcer)).await;
                self.applier.warn_on_error(started);
            }
        }
        result
    }

    async fn activate(&mut self, trial: &mut Trial, work: &mut Work) -> Result<(), ApplyError> {
        let applier = &mut self.applier;
        let activation = work.activation.as_mut().expect("the turn has begun");
        if !trial.terms.is_resumed && applier.record.is_command_pending {
            let index = self.prepared.as_ref().map_or(0, |prepared| prepared.index);
            Box::pin(applier.reverse_switches(index)).await?;
        }

        activation.contact = ContactWatch::new(trial, applier);
        let mut result = applier.activate(activation).await;

        let has_failed_checks = matches!(
            result,
            Err(ApplyError::Verify(..) | ApplyError::Relapse(..) | ApplyError::Return(_))
        );
        if has_failed_checks && applier.refresh_address().await {
            applier.log("the host's address has changed; repeating the checks");
            let terms = activation.terms.clone();
            if trial.kind == TrialKind::Checks {
                Box::pin(applier.maintain_announcer(false)).await?;
            } else {
                applier.load_announcer(terms.is_rollback).await?;
            }

            *activation = applier.withdraw(&terms, true).await?;
            activation.contact = ContactWatch::new(trial, applier);
            result = applier.activate(activation).await;
        }

        trial.findings.has_regained_contact = matches!(activation.contact, ContactWatch::Regained);
        trial.findings.is_after_command = activation.is_after_command();
        trial.findings.durations = activation.durations;
        trial.findings.holding_since = activation.holding_since;
        if result.is_err() {
            let ran_before = &applier.record.site.running_units;
            trial.findings.has_lost_unit = Box::pin(has_lost_unit(&applier.plan, ran_before)).await;
            Box::pin(applier.forget_surviving_units()).await;
        }

        let has_failed = !matches!(result, Ok(()) | Err(ApplyError::Superseded));
        if has_failed && trial.kind == TrialKind::Change {
            let granted = &trial.terms.granted;
            applier.withdraw_after_failed_undo(granted).await;
        }

        if matches!(result, Err(ApplyError::Interrupted))
            && trial.can_resume(&activation.turn)
            && self.preparer().sync_turn(work.writes.take()).await.is_ok()
        {
            self.applier.record.holding = Some(work.digest.clone());
            // Ignore a failed save. At worst, the command runs again when the hook restarts.
            let _ = self.applier.save().await;
        }
        result
    }

    fn to_terms(&self, trial: &Trial) -> TrialTerms {
        let terms = &trial.terms;
        let group = self
            .turn
            .registration
            .as_ref()
            .map(|registration| registration.group.clone());
        let present = if terms.can_be_superseded {
            self.find_latest()
        } else {
            None
        };

        let basis = present.and_then(|prepared| prepared.basis.as_ref());
        let followed = basis.filter(|_| self.applier.plan.refreshes());

        TrialTerms {
            is_overdue: terms.is_overdue,
            expiring: followed.map(|basis| basis.digests.expiring.clone()),
            is_rollback: trial.kind.is_return(),
            is_cut_off: terms.lost_contact.is_some(),
            hold: terms.hold,
            is_exclusive: terms.is_exclusive,
            renderings: present.map(|prepared| (self.targets.clone(), prepared.digest.clone())),
            granted: terms.granted.clone(),
            skips_verify: terms.skips_verify,
            // A rollback cannot repair an announcement that was already missing before the change.
            expects_arrivals: !trial.kind.is_return(),
            confirmation: group.zip(terms.confirmation.clone()),
        }
    }
}
