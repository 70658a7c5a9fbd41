//! Applies newly rendered files on this host. Also implements the rollback to the last good files.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::activate::TrialTerms;
use super::apply::{ApplyError, Attempt, Change, TrialRecovery, in_thread};
use crate::agent::hook::environment::hook_variables;
use crate::agent::hook::reconcile::digest::digest;
use crate::agent::hook::reconcile::output::{Rendered, open_file, replace_all};
use crate::agent::hook::reconcile::plan::StatePlan;
use crate::agent::hook::reconcile::rendering::prepare::Prepared;
use crate::agent::hook::reconcile::storage::drift::is_left_alone;
use crate::agent::hook::reconcile::storage::good::FileSet;
use crate::agent::hook::reconcile::storage::unchecked::{has_unchecked_files, restore_old_files};
use crate::agent::rollout::evidence::UntriedSteps;

/// The result of comparing the files on disk with the newly rendered files.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Comparison {
    /// Whether the files on disk match the newly rendered files, and the hook's command has
    /// succeeded with them.
    pub(crate) is_current: bool,
    /// Whether the hook has never succeeded on this host, and none of its output files exists.
    pub(crate) is_new: bool,
    /// Whether there is anything to roll back to: a previous version of the hook, or last good
    /// files that differ from the newly rendered files.
    pub(crate) can_roll_back: bool,
    /// Whether a rollback would remove all output files, because none existed in the last good
    /// state.
    pub(crate) can_remove: bool,
}

impl Attempt {
    /// Compares the files on disk with the rendered files. An unreadable file counts as different,
    /// so that the hook tries to replace it and reports the error.
    pub(crate) async fn compare(&self, prepared: &Prepared) -> Comparison {
        let plan = Arc::clone(&self.plan);
        let record = self.record.clone();
        let files = prepared.files.clone().ok();
        let tree = prepared.tree.clone();
        let unsaved = self.recovery.unsaved.clone();

        let comparing = in_thread(move || {
            let needs_no_write =
                |file: &Rendered| file.is_in_place() || is_left_alone(&plan, &record, file);
            let is_same = files
                .as_ref()
                .is_some_and(|files| files.iter().all(needs_no_write))
                && !has_unchecked_files(&plan);

            let digests: BTreeMap<_, _> = files
                .iter()
                .flatten()
                .map(|file| (file.dest.clone(), digest([file.content.as_bytes()])))
                .collect();
            let good = unsaved.or_else(|| {
                plan.rolls_back
                    .then(|| FileSet::load(&plan, &record).ok())?
            });

            // If the hook's definition was edited, allow a rollback even if the rendered files are
            // unchanged. The rollback still has an effect, because it runs the previous
            // definition's commands.
            let has_previous = good.is_some() && plan.find_previous(&record).is_some();
            let mut dests = plan.files.iter().map(|file| &file.dest);
            Ok(Comparison {
                is_current: is_same
                    && plan.find_untried_steps(&record) == UntriedSteps::None
                    && !record.is_command_pending
                    && (plan.has_templates() || tree == record.tree),
                is_new: record.index == 0 && dests.all(|dest| dest.symlink_metadata().is_err()),
                can_remove: good.as_ref().is_some_and(FileSet::is_empty),
                can_roll_back: has_previous
                    || good.is_some_and(|good| !good.is_empty() && !good.has_digests(&digests)),
            })
        });
        comparing.await.unwrap_or_default()
    }

    /// Marks `prepared` as applied when its files already match those on disk. Corrects their modes
    /// and owners, but does not run the hook's command.
    pub(crate) async fn adopt(&mut self, prepared: Prepared) -> Result<(), ApplyError> {
        self.refresh_context();
        let state = prepared.state.clone();
        let mut change = self.write_and_check(prepared).await?;
        if change.needs_command() {
            // A file now differs from `prepared`, although it matched a moment ago, so another
            // program must have edited it. Do not mark `prepared` as applied. The hook will detect
            // the edit the next time that it checks its files.
            return Ok(());
        }

        self.replace(&mut change).await?;
        let files = self.capture(&change, &state).await?;
        self.pass(change, files).await
    }

    /// Installs the newly rendered files, and runs the hook's command and `verify`. Returns false
    /// if there was nothing to do.
    ///
    /// If this fails after it has begun to replace files, `is_command_pending` stays set. The next
    /// attempt then knows that the change is unfinished, even if the files are up to date.
    pub(crate) async fn try_state(
        &mut self,
        prepared: Prepared,
        terms: &TrialTerms,
    ) -> Result<bool, ApplyError> {
        let tried = self.plan.digest_try(&prepared.digest);
        let holding = self.record.holding.take();
        let state = prepared.state.clone();
        self.recovery.proven = None;
        self.save_good_files().await?;

        let mut change = self.check_version(prepared).await?;
        let untried = self.plan.find_untried_steps(&self.record);
        if untried == UntriedSteps::Checks
            && !change.needs_command()
            && !self.record.is_command_pending
        {
            Box::pin(self.try_checks(change, &state, terms)).await?;
            return Ok(true);
        }

        let has_run = holding.as_ref() == Some(&tried) && change.new.is_empty();
        if self.plan.rolls_back {
            let mut good = self.load_good_files().await?;
            good.keep_proven(terms.proven.as_deref(), &change.digests);
            let plan = Arc::clone(&self.plan);
            in_thread(move || good.save(&plan)).await?;

            if !self.record.is_command_pending {
                self.recovery.replaced = change
                    .new
                    .iter()
                    .flat_map(|file| open_file(&file.old))
                    .collect();
            }
        }

        // Run the command even if the files are up to date. This applies to a hook with `verify`,
        // rollback or `rollout`, and to a hook whose command must be tested after an edit.
        change.is_forced = self.plan.is_guarded() || untried == UntriedSteps::Command;

        // Run the check before withdrawing the services, so that invalid files cause no downtime.
        Box::pin(self.check_together(&mut change)).await?;
        let definition = self.plan.to_definition();
        if self.has_checked_every_file(&change) {
            self.record.evidence.note_checks(&definition);
        }

        // Skip the command if it already ran before the hook was interrupted, provided that
        // `verify` (if any) passes. Otherwise a command that reboots the host would run again after
        // the reboot.
        let is_resumed =
            has_run && (self.plan.verify.is_none() || self.probe_service().await == Some(true));
        let mut activation = self.withdraw(terms, is_resumed).await?;

        self.recovery.has_run_rollback = false;
        self.replace(&mut change).await?;
        activation.service_lock = change.service_lock.take();
        self.print_lines();

        // Copy the files for a later rollback now, because other programs may change them while the
        // command runs.
        let files = self.capture(&change, &state).await?;
        let is_due = self.record.is_command_pending;
        if is_due {
            let result = self.activate(&mut activation).await;
            let can_resume = activation.is_after_command() && activation.turn.has_return();
            if matches!(result, Err(ApplyError::Interrupted)) && can_resume {
                self.record.holding = Some(tried);
                // Ignore a failed save. At worst, the command runs again when the hook restarts.
                let _ = self.save().await;
            }
            result?;
            if activation.durations.is_some() {
                self.record
                    .evidence
                    .note_change(&definition, activation.durations);
            }
        }

        match self.pass(change, files).await {
            // If the hook's state cannot be saved, log a warning instead of failing the change. The
            // service is healthy, and the save is retried later.
            Err(error) if self.plan.is_guarded() => {
                (self.print)(Some(&self.plan.name), &format!("warning: {error}"))
            }
            saved => saved?,
        }
        Ok(is_due)
    }

    /// Writes the new files beside the old ones, and runs their checks.
    async fn check_version(&self, prepared: Prepared) -> Result<Change, ApplyError> {
        if !self.plan.is_untried(&self.record) {
            return self.write_and_check(prepared).await;
        }

        // The hook has a new definition that has not succeeded on this host yet. Its checks might
        // be different, so run them on the unchanged files too.
        let files = prepared.files.clone().unwrap_or_default();
        let change = self.write_and_check(prepared).await?;
        Box::pin(self.check_unchanged(files, &change)).await?;
        Ok(change)
    }

    /// Runs the hook's `check` and `verify` against the files already on disk. Does not withdraw
    /// any service or run the hook's `command`.
    async fn try_checks(
        &mut self,
        mut change: Change,
        state: &str,
        terms: &TrialTerms,
    ) -> Result<(), ApplyError> {
        if let Some(check) = self.plan.hook_check() {
            let outcome = self.execute(Arc::new(check)).await;
            if !outcome.is_success() {
                return Err(ApplyError::HookCheck(outcome));
            }
        }

        if self.plan.verify.is_some() {
            // Default `healthy-for` to zero, because the service is not restarted. One successful
            // run of `verify` is then enough.
            let terms = TrialTerms {
                hold: self.plan.hook.healthy_for.unwrap_or_default(),
                ..terms.clone()
            };
            // Run only `verify`. With `is_resumed` set to `true`, these two calls neither withdraw
            // the services nor run the hook's command.
            let mut activation = self.withdraw(&terms, true).await?;
            self.activate(&mut activation).await?;
        }
        self.log("the files are in place and have passed the new hook's checks; ran no command");

        self.replace(&mut change).await?;
        let files = self.capture(&change, state).await?;
        self.pass(change, files).await
    }

    async fn pass(&mut self, change: Change, files: Option<FileSet>) -> Result<(), ApplyError> {
        self.recovery = TrialRecovery {
            unsaved: files.filter(|files| files.has_digests(&self.record.files)),
            ..TrialRecovery::default()
        };
        let saved = self.save_good_files().await;
        self.finish(change).await.and(saved)
    }

    /// Saves the last successfully applied files to disk for a future rollback, unless they are
    /// already saved.
    pub(crate) async fn save_good_files(&mut self) -> Result<(), ApplyError> {
        if let Some(files) = self.recovery.unsaved.clone() {
            let plan = Arc::clone(&self.plan);
            in_thread(move || files.save(&plan)).await?;
            self.recovery.unsaved = None;
        }
        Ok(())
    }

    /// Recreates lost output files from the rendered files in `prepared`, without running the
    /// hook's command. Returns whether the files were written.
    ///
    /// Writes the files only if they are the same as those that the hook last applied. Writing
    /// different files would apply a new change.
    pub(crate) async fn rewrite(&mut self, prepared: Prepared) -> Result<bool, ApplyError> {
        let change = self.write_and_check(prepared).await?;
        if change.digests != self.record.files {
            return Ok(false);
        }

        in_thread(move || replace_all(&change.new)).await?;
        (self.print)(Some(&self.plan.name), "restored the last good files");
        Ok(true)
    }

    /// Reads the current output files, to keep them for a later rollback. Returns `None` if
    /// rollback is disabled.
    async fn capture(&self, change: &Change, state: &str) -> Result<Option<FileSet>, ApplyError> {
        if !self.plan.rolls_back {
            return Ok(None);
        }

        let plan = Arc::clone(&self.plan);
        let mut files = in_thread(move || FileSet::capture(&plan)).await?;
        // If another program has edited a file, use the template's output as the rollback copy, so
        // that a rollback does not restore the edit.
        for file in &change.edited {
            files.set_content(file);
        }

        if self.plan.at_once.is_some() {
            // If the hook is defined in a key and its definition has changed, discard the older
            // files that were saved for rollback. Restoring them would require the old definition's
            // commands, which are not kept.
            let previous = if self.plan.is_untried(&self.record) {
                FileSet::default()
            } else {
                self.load_good_files().await.unwrap_or_default()
            };
            files.follow(previous, state);
        }
        Ok(Some(files))
    }

    /// Returns the files that a rollback restores.
    async fn load_good_files(&self) -> Result<FileSet, ApplyError> {
        if let Some(files) = self.find_unsaved_files() {
            return Ok(files);
        }

        let plan = Arc::clone(&self.plan);
        let record = self.record.clone();
        in_thread(move || FileSet::load(&plan, &record)).await
    }

    /// Returns the in-memory copy of the files to roll back to, if any. It takes precedence over
    /// the copy on disk.
    fn find_unsaved_files(&self) -> Option<FileSet> {
        let TrialRecovery {
            proven, unsaved, ..
        } = &self.recovery;
        proven.as_ref().or(unsaved.as_ref()).cloned()
    }

    /// Chooses the files for a rollback, preferring those that last succeeded on all hosts.
    async fn choose_rollback_files(&mut self) {
        // If `proven` is still set, the previous rollback tried the files that last succeeded on
        // all hosts, and failed. Those files could be obsolete, so fall back to the files that last
        // succeeded on this host.
        if self.recovery.proven.take().is_some() {
            return;
        }

        self.recovery.proven = self
            .load_good_files()
            .await
            .ok()
            .and_then(FileSet::into_earlier);
        if self.recovery.proven.is_some() {
            self.log("returning to the files that last succeeded on the whole rollout");
        }
    }

    /// Returns whether any output file is missing or differs from its last good version.
    pub(crate) async fn lacks_good_files(&self) -> bool {
        let plan = Arc::clone(&self.plan);
        let record = self.record.clone();
        let unsaved = self.find_unsaved_files();

        let comparing = in_thread(move || {
            let good = unsaved.map_or_else(|| FileSet::load(&plan, &record), Ok)?;
            let good = good.without_edited(&plan, &record);
            Ok(!good.is_empty() && !good.is_within(&FileSet::capture(&plan)?))
        });
        comparing.await.unwrap_or(true)
    }

    /// Restores the last good files, without running the hook's command.
    pub(crate) async fn restore(&mut self) -> Result<(), ApplyError> {
        let plan = Arc::clone(&self.plan);
        let record = self.record.clone();
        let unsaved = self.find_unsaved_files();
        let good = in_thread(move || {
            // The hook's `check` might have left temporarily installed files in place. Revert them
            // first, because doing so later would overwrite the restored files.
            restore_old_files(&plan)?;
            let good = unsaved.map_or_else(|| FileSet::load(&plan, &record), Ok)?;
            Ok(good.without_edited(&plan, &record))
        })
        .await?;

        let mut digests = good.to_digests();
        digests.retain(|dest, _| self.record.files.contains_key(dest));
        self.record.forget_replaced(&digests);
        // Ignore an error, because a full disk must not prevent the rollback.
        let _ = self.save().await;

        let plan = Arc::clone(&self.plan);
        self.recovery.replaced.clear();
        in_thread(move || plan.create_directories().and(good.restore())).await?;

        self.record.files.extend(digests);
        self.written
            .push(String::from("restored the last good files"));
        self.print_lines();
        Ok(())
    }

    /// Restores the last good files, and runs the command and `verify`. Works without reading the
    /// hook's keys from the cluster. The caller must save the state file afterwards.
    pub(crate) async fn roll_back(&mut self, terms: &TrialTerms) -> Result<(), ApplyError> {
        let present = self.use_rollback_plan();
        let result = self.return_to_good_files(terms).await;
        self.plan = present;

        let has_run_own_command = self.plan.find_previous(&self.record).is_none();
        if result.is_ok() && has_run_own_command && !terms.skips_verify {
            self.record
                .evidence
                .note_rollback(&self.plan.to_definition());
        }
        result
    }

    /// Replaces `self.plan` with the hook settings that produced the last good files. Returns the
    /// replaced plan, which the caller must restore afterwards.
    fn use_rollback_plan(&mut self) -> Arc<StatePlan> {
        let plan = self.plan.for_rollback(&self.record);
        std::mem::replace(&mut self.plan, plan)
    }

    async fn return_to_good_files(&mut self, terms: &TrialTerms) -> Result<(), ApplyError> {
        if !std::mem::replace(&mut self.record.is_command_pending, true) {
            // Ignore an error, because a full disk must not prevent the rollback.
            let _ = self.save().await;
        }

        // Skip the restore if an earlier rollback attempt has restored the files and run the
        // command, and the service is now healthy. The command must have run, because even a
        // healthy service could otherwise still have the bad files loaded.
        let is_resumed = self.recovery.has_run_rollback
            && !self.lacks_good_files().await
            && self.has_recovered().await;
        let mut activation = self.withdraw(terms, is_resumed).await?;
        if !is_resumed {
            self.recovery.has_run_rollback = false;
            if terms.undoes_change {
                self.choose_rollback_files().await;
            }
            self.restore().await?;
        }

        let result = self.activate(&mut activation).await;
        self.recovery.has_run_rollback = result.is_err() && activation.is_after_command();
        result?;

        if let Some(proven) = self.recovery.proven.take() {
            self.recovery.unsaved = Some(proven);
            // Ignore an error, because `Guard::run` retries the save.
            let _ = self.save_good_files().await;
        }
        self.record.end_command();
        Ok(())
    }

    /// Runs the hook's command and `verify` without changing any output file.
    pub(crate) async fn restart(&mut self, terms: &TrialTerms) -> Result<(), ApplyError> {
        let present = self.use_rollback_plan();
        let result = match self.withdraw(terms, false).await {
            Ok(mut activation) => self.activate(&mut activation).await,
            Err(error) => Err(error),
        };

        self.plan = present;
        result
    }

    /// Recomputes the environment variables for the hook's commands. The variables include the
    /// members' URLs, which may have changed.
    pub(crate) fn refresh_context(&mut self) {
        self.context = hook_variables(&self.plan.name, &self.client);
    }

    fn print_lines(&mut self) {
        for line in self.written.drain(..) {
            (self.print)(Some(&self.plan.name), &line);
        }
    }
}
