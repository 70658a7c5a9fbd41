//! The file operations of a trial: compares the rendered files, and keeps and restores the last good files.

use std::sync::Arc;

use oxetcd_fleet::rollout::UntriedSteps;
use oxetcd_hookfile::wanted::{Content, Rendered, to_digests};
use oxetcd_rollout::host::deployer::{Comparison, HostFacts, Update};

use super::good_files::GoodFiles;
use super::stage::save_old_files;
use super::{Applier, ApplyError, StagedChange, in_thread};
use crate::hook::install::balancer::Installed;
use crate::hook::install::site::in_place::classify_update;
use crate::hook::install::units::owned_units::{ANNOUNCER, list_owned_units};
use crate::hook::output::{NewFile, is_in_place, open_file};
use crate::hook::plan::owners::needs_setup;
use crate::hook::process::environment::hook_variables;
use crate::hook::record::drift::{has_loss_of_turn, is_left_alone, may_commit_edit};
use crate::hook::record::good::FileSet;
use crate::hook::record::owned::OwnedPaths;
use crate::hook::record::site::UnitBaseline;
use crate::hook::record::unchecked::{has_unchecked_files, install_all, restore_old_files};
use crate::hook::render::prepare::Prepared;

impl Applier {
    /// Returns the facts that the state file has. Trials and reports depend on no others.
    pub(crate) fn to_recorded_facts(&self) -> HostFacts {
        let baseline = self.record.site.unit_before;
        HostFacts {
            has_found_no_health: self.record.has_never_passed()
                && matches!(
                    baseline,
                    Some(UnitBaseline::Stopped | UnitBaseline::Running)
                ),
            is_command_pending: self.record.is_command_pending,
            has_never_passed: self.record.has_never_passed(),
            must_prepare: self.plan.must_prepare(&self.record) || needs_setup(&self.plan.hook),
            has_services: !self.record.services.is_empty(),
            has_previous_version: self.plan.find_previous(&self.record).is_some(),
            ..HostFacts::default()
        }
    }

    /// Compares the files on disk with the rendered files. An unreadable file counts as different,
    /// so that the hook tries to replace it and reports the error.
    pub(crate) async fn compare(&self, prepared: &Prepared) -> Comparison {
        let mut files = prepared.files.clone().ok();
        let removals = prepared.removals.clone();
        let tree = prepared.tree.clone();
        let unsaved = self.good.unsaved.clone();

        let comparing = self.on_disk(move |plan, record| {
            let mut parents = Vec::new();
            if let Some(files) = &mut files {
                let owned = OwnedPaths::peek(&plan.state);
                parents.extend(owned.list_new_parents(plan, files));
                files.extend_from_slice(&parents);
                let pruned = owned.list_removals(plan, files, &removals);
                if !removals.is_deferred {
                    let due = owned.list_restorations(plan, files, &removals);
                    files.extend(due.into_iter().map(|restoration| restoration.original));
                }
                files.extend(
                    pruned
                        .into_iter()
                        .map(|dest| Rendered::new(dest, Content::Absent)),
                );
            }

            let mut differing = Vec::from_iter(files.iter().flatten());
            differing.retain(|file| {
                let needs_write = !is_in_place(file) && !is_left_alone(plan, record, file);
                needs_write || may_commit_edit(plan, record, file)
            });
            let is_comparable = files.is_some() && !has_unchecked_files(plan);
            let is_same = is_comparable && differing.is_empty();
            let update = if is_comparable {
                classify_update(plan, record, &differing, &parents)
            } else {
                Update::Change
            };

            let digests = to_digests(files.as_deref().unwrap_or_default());
            let good = unsaved.or_else(|| {
                plan.rolls_back.then(|| {
                    FileSet::load_with(plan, record, digests.keys().cloned().collect()).ok()
                })?
            });

            // If the hook's definition was edited, allow a rollback even if the rendered files are
            // unchanged. The rollback still has an effect, because it runs the previous
            // definition's commands.
            let has_previous = good.is_some() && plan.find_previous(record).is_some();
            Ok(Comparison {
                is_current: is_same
                    && plan.find_untried_steps(record) == UntriedSteps::None
                    && !record.is_command_pending
                    && (plan.has_templates() || tree == record.tree),
                is_new: record.index == 0 && plan.lacks_all_files(),
                update,
                is_turn_futile: has_loss_of_turn(plan, record),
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
        let mut change = self.write_and_check(prepared).await?;
        if change.needs_command() || change.has_new_content() {
            // A file now differs from `prepared`, although it matched a moment ago, so another
            // program must have edited it. Do not mark `prepared` as applied. The hook will detect
            // the edit the next time that it checks its files.
            return Ok(());
        }

        self.replace(&mut change).await?;
        self.capture(&mut change).await?;
        self.pass(change).await
    }

    /// Saves the files that a rollback of `change` would restore, and reserves their disk space.
    /// `proven` is the digest of the key values that last succeeded on all hosts.
    pub(crate) async fn keep_good_files(
        &mut self,
        change: &StagedChange,
        proven: Option<&str>,
    ) -> Result<(), ApplyError> {
        let mut good = self.load_good_files().await?;
        good.keep_proven(proven, &change.digests);
        self.on_disk(move |plan, _| good.save(plan)).await?;

        if !self.record.is_command_pending {
            self.good.replaced = change
                .new
                .iter()
                .flat_map(|file| open_file(&file.old))
                .collect();
        }
        Ok(())
    }

    /// Stages the files of a turn that brings `update`.
    pub(crate) async fn stage_update(
        &mut self,
        prepared: Prepared,
        update: Update,
    ) -> Result<StagedChange, ApplyError> {
        if update == Update::Checks {
            let change = self.check_version(prepared).await?;
            if change.needs_command() {
                let reason = "another program has just changed a file";
                return Err(ApplyError::Postponed(reason.to_owned()));
            }
            return Ok(change);
        }

        // Disregard the edits of earlier turns, so that the command always gets the rendered files.
        let drift = std::mem::take(&mut self.record.drift);
        let staged = self.check_version(prepared).await;
        self.record.drift = drift;

        let mut change = staged?;
        change.is_repetition = update != Update::Change;
        Ok(change)
    }

    pub(crate) async fn pass(&mut self, mut change: StagedChange) -> Result<(), ApplyError> {
        let files = change.captured.take();
        self.good = GoodFiles {
            unsaved: files.filter(|files| files.is_recorded_in(&self.record)),
            ..GoodFiles::default()
        };
        self.lease.release();
        self.postponed_by = None;

        let saved = self.good.save(&self.plan).await;
        self.finish(change).await.and(saved)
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

        // A repair is no new version, so it keeps the backups and saves only what it removes.
        let mut new = change.new;
        for file in &mut new {
            file.is_backed_up = false;
        }

        self.reinstall(new).await?;
        self.log("restored the last good files");
        Ok(true)
    }

    /// Installs `new` outside a change, and saves what it replaces.
    pub(crate) async fn reinstall(&self, new: Vec<NewFile>) -> Result<(), ApplyError> {
        let plan = Arc::clone(&self.plan);
        in_thread(move || {
            save_old_files(&plan, &new, false)?;
            install_all(plan, &new)
        })
        .await
    }

    /// Reads the current output files into `change`, to keep them for a later rollback. Does nothing if
    /// rollback is disabled.
    pub(crate) async fn capture(&self, change: &mut StagedChange) -> Result<(), ApplyError> {
        if !self.plan.rolls_back {
            return Ok(());
        }

        let mut files = self.on_disk(|plan, _| FileSet::capture(plan)).await?;
        files.forget(&change.restored);
        // If another program has edited a file, use the template's output as the rollback copy, so
        // that a rollback does not restore the edit.
        for file in &change.edited {
            files.set_content(file);
        }

        if self.plan.at_once.is_some() {
            // If the hook is defined in a key and its definition has changed, discard the older
            // files that were saved for rollback. Restoring them would require the old definition's
            // commands, which are not kept.
            // Also discard them if they have older expiring keys, which no rollback may bring back.
            let has_other_facts = self.has_other_expiring_keys(change);
            let previous = if self.plan.is_untried(&self.record) || has_other_facts {
                FileSet::default()
            } else {
                self.load_good_files().await.unwrap_or_default()
            };
            // A balancer keeps no older files, because they list instances that may be gone.
            if self.balancer.is_none() {
                files.follow(previous, &change.state);
            }
        }
        change.captured = Some(files);
        Ok(())
    }

    /// Returns the files that a rollback restores.
    pub(super) async fn load_good_files(&self) -> Result<FileSet, ApplyError> {
        if let Some(files) = self.good.find_in_memory() {
            return Ok(files);
        }

        self.on_disk(FileSet::load).await
    }

    /// Selects the files for a rollback: those that last succeeded on all hosts if they are preferred
    /// and were kept, and otherwise those that last succeeded on this host.
    pub(crate) async fn choose_rollback_files(&mut self, prefers_proven: bool) {
        self.good.proven = None;
        self.good.rendered_with = None;
        if !prefers_proven {
            return;
        }

        self.good.proven = self
            .load_good_files()
            .await
            .ok()
            .and_then(FileSet::into_earlier);
        if self.good.proven.is_some() {
            self.log("returning to the files that last succeeded on the whole rollout");
        }
    }

    /// Returns whether any output file is missing or differs from its last good version.
    pub(crate) async fn lacks_good_files(&self) -> bool {
        let unsaved = self.good.find_in_memory();

        let comparing = self.on_disk(move |plan, record| {
            let good = unsaved.map_or_else(|| FileSet::load(plan, record), Ok)?;
            let good = good.without_edited(plan, record).without_taken(plan);
            Ok(!good.is_empty() && !good.is_within(&FileSet::capture(plan)?))
        });
        comparing.await.unwrap_or(true)
    }

    /// Stops the units whose files a rollback is about to remove. They would keep running, possibly
    /// on the port of a restored unit.
    pub(crate) async fn stop_added_units(&self) -> Result<(), ApplyError> {
        // Ignore an error, because `restore` reads the same files and reports it.
        let good = self.load_good_files().await.unwrap_or_default();
        let added = good.without_taken(&self.plan).list_added(&self.plan);

        // Keep the announcers, because the turn may wait for them.
        let mut units = list_owned_units(self.plan.is_service(), &added);
        units.retain(|unit| !unit.starts_with(ANNOUNCER));

        for unit in units {
            let mut removed = self.remove_added_unit(&unit).await;
            let will_restart = self.plan.restarts_units() && !self.record.has_never_passed();
            let has_failed = removed.as_ref().is_err_and(|error| !error.is_shutdown());
            if has_failed && unit.ends_with(".mount") && will_restart {
                removed = Box::pin(self.remove_busy_mount(&unit)).await;
            }

            match removed {
                Ok(()) => {}
                Err(error) if error.is_shutdown() => return Err(error),
                // A unit that cannot be stopped must not prevent the rollback.
                Err(error) => self.log(&format!("warning: {error}")),
            }
        }
        Ok(())
    }

    /// Removes an added mount on which the failed release may have open files. Stops the listed
    /// service units first, because they would otherwise restart while the mount still hides their data.
    async fn remove_busy_mount(&self, mount: &str) -> Result<(), ApplyError> {
        for unit in self.plan.hook.site_units() {
            if unit.ends_with(".service") {
                self.runner.control("stop", unit).await?;
            }
        }
        self.remove_added_unit(mount).await
    }

    /// Restores the last good files, without running the hook's command.
    pub(crate) async fn restore(&mut self) -> Result<(), ApplyError> {
        let unsaved = self.good.find_in_memory();
        let good = self
            .on_disk(move |plan, record| {
                // The hook's `check` might have left temporarily installed files in place. Revert them
                // first, because doing so later would overwrite the restored files.
                restore_old_files(plan)?;
                let good = unsaved.map_or_else(|| FileSet::load(plan, record), Ok)?;
                Ok(good.without_edited(plan, record).without_taken(plan))
            })
            .await?;

        let mut digests = good.to_digests();
        digests.retain(|dest, _| self.record.files.contains_key(dest));
        let before = self.record.clone();
        self.record.forget_replaced(&digests);
        // Ignore an error, because a full disk must not prevent the rollback.
        let _ = self.save().await;

        let plan = Arc::clone(&self.plan);
        self.good.replaced.clear();
        in_thread(move || {
            good.save_displaced(&plan, &before);
            let created = OwnedPaths::peek(&plan.state).create_directories(&plan);
            created.and(good.restore())
        })
        .await?;

        self.record.files.extend(digests);
        self.record.writes.roll_back();
        self.note_installed(Installed::Passed);
        // Ignore an error here too. The hook's next start repeats the update.
        let _ = self
            .on_disk(move |plan, record| {
                OwnedPaths::update(plan, |owned| owned.forget_reverted(record))
            })
            .await;

        self.log("restored the last good files");
        Ok(())
    }

    pub(crate) async fn mark_pending(&mut self) {
        self.record.is_command_pending = true;
        // Ignore an error, because a full disk must not prevent the rollback.
        let _ = self.save().await;
    }

    /// Records that the restored files have passed. The caller must save the state file afterwards.
    pub(crate) async fn commit_rollback(&mut self) {
        if let Some(proven) = self.good.proven.take() {
            self.good.unsaved = Some(proven);
            // Ignore an error, because `Executor::run` retries the save.
            let _ = self.good.save(&self.plan).await;
        }
        let rendered_with = self.good.rendered_with.take();
        self.record.ledger.note_rollback(rendered_with);

        let units = self.plan.hook.site_units();
        self.record.site.forget_other_switches(units);
        self.record.end_command();
    }

    /// Recomputes the environment variables for the hook's commands. The variables include the
    /// members' URLs, which may have changed.
    pub(crate) fn refresh_context(&mut self) {
        self.runner.context = hook_variables(&self.plan.name, &self.client);

        if self.plan.is_service()
            && let Some(address) = self.plan.host.facts().address
        {
            self.record.site.address = Some(address);
        }
        if let Some(address) = &self.record.site.address {
            self.runner
                .context
                .push(("ETCD_HOST_ADDRESS", address.clone()));
        }
    }

    /// Asks for the host's address again, and returns whether a service was checked at another one.
    pub(crate) async fn refresh_address(&mut self) -> bool {
        let Some(checked) = self.record.site.address.clone() else {
            return false;
        };

        // Ignore an error, after which the last address still applies.
        let _ = self.plan.host.refresh(&self.client).await;
        self.refresh_context();
        self.record.site.address != Some(checked)
    }
}
