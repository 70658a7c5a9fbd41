//! Applies a hook's rendered files to the host: checks all of them, replaces the old files, and
//! runs the hook's command once.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_client::Client;
use oxetcd_fleet::rollout::progress::DownUnit;
use oxetcd_fleet::rollout::state::FollowerName;
use oxetcd_hookfile::schema::directory::PrintLine;
use oxetcd_hookfile::site::find_announcer;
use oxetcd_hookfile::wanted::{Content, Rendered};

use super::deferred::{DeferredWork, open_replaced};
use super::error::{ApplyError, in_thread};
use super::good_files::GoodFiles;
use super::known_keys::KnownKeys;
use super::runner::CommandRunner;
use super::stage::{StagedPaths, overlaps_disk_work, prepare_commit, stage};
use crate::announce::withhold::ServiceLease;
use crate::health::TcpCheck;
use crate::hook::install::balancer::{Balancer, Installed};
use crate::hook::install::units::owned_units::{list_owned_units, unload_pruned};
use crate::hook::keys::elsewhere;
use crate::hook::output::{NewFile, WriteError, is_atomic, sync_each};
use crate::hook::plan::state::{FilePlan, StatePlan};
use crate::hook::process::environment::hook_variables;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::backup;
use crate::hook::record::balancer_release;
use crate::hook::record::good::FileSet;
use crate::hook::record::lock_file::Lock;
use crate::hook::record::owned::OwnedPaths;
use crate::hook::record::release::{Basis, Release};
use crate::hook::record::state_file::{RecordFile, RenderRecord};
use crate::hook::record::unchecked::{UncheckedFiles, install_all};
use crate::hook::render::prepare::Prepared;
use crate::hook::status::HookUnits;
use crate::hook::status::tail::OutputTail;

/// The owner of a hook's state file, which changes the host and records each change there. It lives
/// as long as the hook.
pub(crate) struct Applier {
    pub(crate) plan: Arc<StatePlan>,
    pub(crate) client: Arc<Client>,
    file: Arc<RecordFile>,
    /// The content of the state file.
    pub(crate) record: RenderRecord,
    pub(crate) stage: watch::Receiver<Stage>,
    pub(crate) print: PrintLine,
    pub(crate) runner: CommandRunner,
    pub(crate) good: GoodFiles,
    pub(crate) keys: KnownKeys,
    pub(crate) lease: ServiceLease,
    /// The failing hook that has postponed the trial, because it did not confirm a withdrawal.
    pub(crate) postponed_by: Option<FollowerName>,
    /// The state of following, if the hook lists the instances of a site's services.
    pub(crate) balancer: Option<Balancer>,
    /// The store index of the last keys for which a hand-written hook may have written a file or run its command.
    pub(crate) acted_at: u64,
    /// A unit of the hook that did not run after that action.
    pub(crate) down_unit: Option<DownUnit>,
}

/// A change whose new files are ready to be installed. They have been written beside the old files,
/// and have passed their templates' `check` commands.
pub(crate) struct StagedChange {
    pub(crate) index: u64,
    /// The digest of the watched keys. Empty for a hook with templates.
    tree: String,
    /// The digest by which a rollout identifies the keys.
    pub(crate) state: String,
    /// The digest of each rendered file, by destination.
    pub(crate) digests: BTreeMap<PathBuf, String>,
    /// The paths that are removed because the hook no longer names them.
    pruned: BTreeSet<PathBuf>,
    /// The pruned paths at which an undo restores what the hook has displaced.
    pub(crate) restored: BTreeSet<PathBuf>,
    is_partial: bool,
    pub(crate) new: Vec<NewFile>,
    /// A log line for each file whose content changes.
    lines: Vec<String>,
    /// Whether the service must load a changed path, or the changed keys of a hook without templates.
    /// Hand-written announcers are no part of the service.
    alters_service: bool,
    pub(crate) basis: Option<Arc<Basis>>,
    /// Whether the hook's command runs even if no file or key has changed.
    pub(crate) is_forced: bool,
    /// Whether the command runs for files and settings that have passed before, as in a restart.
    pub(crate) is_repetition: bool,
    /// Whether the change needs packages, users or a `prepare` that have not passed on this host.
    pub(crate) needs_preparation: bool,
    /// The rendered files that are not written, because another program has edited them on disk and
    /// the hook sets `drift: report`.
    pub(crate) edited: Vec<Rendered>,
    /// The new files, once they are in place and have passed the hook's `check`. Until they are
    /// committed, dropping this field restores the old files.
    pub(crate) installed: Option<UncheckedFiles>,
    /// The lock that keeps other hooks from reloading the same service while this hook's new files
    /// are in place but unchecked.
    ///
    /// This field must be declared after `installed`, so that dropping the change restores the old
    /// files before it releases the lock.
    pub(crate) service_lock: Option<Lock>,
    /// The units and announcers whose files are pruned, and which would otherwise keep running.
    pub(crate) obsolete_units: Vec<String>,
    deferred: Option<DeferredWork>,
    /// A copy of the new files for a later rollback.
    pub(crate) captured: Option<FileSet>,
}

impl StagedChange {
    /// Returns the release of the files, if the hook keeps its releases.
    pub(crate) fn find_release(&self) -> Option<Arc<Release>> {
        self.basis.as_ref().map(|basis| Arc::clone(&basis.release))
    }

    /// Waits until the file replacements are synced to disk.
    pub(crate) async fn wait_until_durable(&mut self) -> Result<(), ApplyError> {
        if let Some(work) = self.deferred.take() {
            work.finish().await??;
        }
        Ok(())
    }

    pub(crate) fn needs_command(&self) -> bool {
        self.is_forced || self.alters_service
    }

    /// Returns whether the content of any path changes.
    pub(crate) fn has_new_content(&self) -> bool {
        !self.lines.is_empty()
    }

    /// Returns whether the change has run the `check` of every template that has one.
    pub(crate) fn has_checked_every_file(&self, plan: &StatePlan) -> bool {
        let mut checked = plan.files.iter().filter(|file| file.check.is_some());
        checked.all(|file| self.new.iter().any(|new| new.dest == file.dest))
    }

    /// Puts the new files in place. Dropping the result restores the old files.
    pub(crate) async fn install_provisionally(
        &mut self,
        plan: &Arc<StatePlan>,
    ) -> Result<UncheckedFiles, ApplyError> {
        let plan = Arc::clone(plan);
        let new = std::mem::take(&mut self.new);
        let (installed, new) =
            in_thread(move || Ok((UncheckedFiles::install(plan, &new)?, new))).await?;
        self.new = new;
        Ok(installed)
    }
}

impl RenderRecord {
    /// Decides which files to back up. Skips a file that was already replaced since the command
    /// last succeeded, because a new backup would overwrite the last working version.
    fn select_backups(&mut self, plan: &StatePlan, new: &mut [NewFile]) {
        if self.is_command_pending && self.working.is_empty() {
            // `working` holds each file's digest from before the pending change. If the
            // record lacks them, `files` has the best that is known.
            for FilePlan { dest, .. } in &plan.files {
                let before = self.files.get(dest).cloned();
                let before = before.unwrap_or_else(|| String::from("unknown"));
                self.working.insert(dest.clone(), before);
            }
        }

        for file in new {
            let found = file
                .old_digest
                .clone()
                .unwrap_or_else(|| String::from("none"));
            let working = self.working.entry(file.dest.clone());
            file.is_backed_up &= *working.or_insert_with(|| found.clone()) == found;
        }
    }
}

impl Applier {
    pub(crate) fn new(
        plan: Arc<StatePlan>,
        client: Arc<Client>,
        file: RecordFile,
        record: RenderRecord,
        stage: watch::Receiver<Stage>,
        print: PrintLine,
    ) -> Self {
        Self {
            runner: CommandRunner {
                context: hook_variables(&plan.name, &client),
                output: OutputTail::default(),
                stage: stage.clone(),
                tcp: TcpCheck::default(),
            },
            keys: KnownKeys::load(&plan, &record),
            plan,
            client,
            file: Arc::new(file),
            acted_at: record.index,
            down_unit: None,
            record,
            stage,
            print,
            good: GoodFiles::default(),
            lease: ServiceLease::default(),
            postponed_by: None,
            balancer: None,
        }
    }

    /// Writes the newly rendered files beside the files that they will replace. Validates each new
    /// file with its template's `check` command.
    pub(crate) async fn write_and_check(
        &self,
        prepared: Prepared,
    ) -> Result<StagedChange, ApplyError> {
        let Prepared {
            index,
            tree,
            state,
            files,
            is_missing,
            is_partial,
            removals,
            basis,
            ..
        } = prepared;

        let files = files.map_err(ApplyError::Prepare)?;
        let has_key_changes = files.is_empty() && tree != self.record.tree;

        let StagedPaths {
            digests,
            changed,
            pruned,
            restored,
            new,
            edited,
        } = self
            .on_disk(move |plan, record| stage(plan, record, files, &removals))
            .await?;
        let changed: Vec<&Path> = changed.iter().map(PathBuf::as_path).collect();

        let has_lost_access = is_partial && self.record.was_whole;
        if has_lost_access && (has_key_changes || !changed.is_empty()) {
            return Err(ApplyError::Held(format!(
                "the user may read only a part of the keys that the hook last acted on; grant the permission again, or, to go \
                 on with that part, remove {} and restart the hook",
                self.plan.state.display()
            )));
        }

        if is_missing {
            self.refuse_unmanaged_overwrite(&changed).await?;
        }
        self.check_each(&new).await?;

        let lines = changed.iter().map(|dest| {
            let path = dest.display();
            if digests.get(*dest) == Some(&Content::Absent.to_digest()) {
                self.describe_removal(dest)
            } else if restored.contains(*dest) {
                format!("restored {path} as it was before the undone change")
            } else if self.record.files.get(*dest) == digests.get(*dest) {
                format!("{path} was changed or removed by another program; restored")
            } else {
                format!("wrote {path} for index {index}")
            }
        });
        Ok(StagedChange {
            lines: lines.collect(),
            alters_service: has_key_changes || self.alters_service(&changed, &new),
            basis,
            obsolete_units: self.list_obsolete_units(&pruned, &restored, &changed),
            index,
            tree,
            state,
            is_forced: false,
            is_repetition: false,
            needs_preparation: self.plan.must_prepare(&self.record),
            is_partial,
            digests,
            pruned,
            restored,
            new,
            edited,
            installed: None,
            service_lock: None,
            deferred: None,
            captured: None,
        })
    }

    fn alters_service(&self, changed: &[&Path], new: &[NewFile]) -> bool {
        let is_of_service = |dest: &Path| !self.plan.is_announcer_file(&self.record, dest);

        // An adoption has no earlier settings to compare, so a new mode or owner shows only here.
        if self.plan.is_adopting(&self.record) {
            return new.iter().any(|file| is_of_service(&file.dest));
        }
        changed.iter().copied().any(is_of_service)
    }

    fn list_obsolete_units(
        &self,
        pruned: &BTreeSet<PathBuf>,
        restored: &BTreeSet<PathBuf>,
        changed: &[&Path],
    ) -> Vec<String> {
        let mut removed = Vec::from_iter(pruned.difference(restored).cloned());
        for dest in changed {
            if self.plan.is_announcer_file(&self.record, dest) && self.plan.hook.wants_absent(dest)
            {
                removed.push(dest.to_path_buf());
            }
        }

        let wanted = find_announcer(&self.plan.hook);
        let mut units = Vec::from_iter(self.record.site.find_obsolete_announcer(wanted));
        units.extend(list_owned_units(self.plan.is_service(), &removed));
        units
    }

    fn describe_removal(&self, dest: &Path) -> String {
        match backup::locate_removed(&self.plan, dest) {
            Some(saved) if !dest.is_dir() => {
                format!("removed {}; saved as {}", dest.display(), saved.display())
            }
            Some(_) | None => format!("removed {}", dest.display()),
        }
    }

    /// Replaces the old files with the new files. If the hook has a `check`, runs it with the new
    /// files in place, and restores the old files if it fails.
    pub(crate) async fn replace(&mut self, change: &mut StagedChange) -> Result<(), ApplyError> {
        Box::pin(self.check_together(change)).await?;
        for warning in change.new.iter().flat_map(|file| &file.link_warning) {
            self.log(&format!("warning: {warning}"));
        }

        let mut replaced = Vec::new();
        let is_overlapped = overlaps_disk_work(&self.plan) && is_atomic(&change.new);
        if is_overlapped {
            replaced = open_replaced(&self.plan, &change.new);
        }

        let before = self.record.clone();
        Box::pin(self.note_stopping_announcers(&change.new)).await;
        let new = self.begin_replacing(change).await;
        // On an error, undo the edits that `begin_replacing` made to `self.record`. The new files
        // were never committed, so the record must not show an unfinished change to roll back.
        let new = new.inspect_err(|_| self.record = before)?;
        self.note_installed(Installed::Unusable);
        if let Some(started) = &self.record.site.announcer
            && change.obsolete_units.contains(&started.name)
        {
            self.mark_announcer_stale().await;
        }
        Box::pin(self.begin_unit_removal(&change.obsolete_units)).await?;

        match change.installed.take() {
            Some(installed) => in_thread(move || installed.commit()).await?,
            None if is_overlapped => {
                change.deferred =
                    Some(in_thread(move || DeferredWork::replace(&new, replaced)).await?);
            }
            None => {
                let plan = Arc::clone(&self.plan);
                in_thread(move || install_all(plan, &new)).await?;
            }
        }

        Box::pin(unload_pruned(&change.pruned)).await;

        self.record
            .replace_files(std::mem::take(&mut change.digests), change.index);
        self.note_installed(Installed::OnTrial(change.find_release()));
        Ok(())
    }

    /// Backs up the old files, and records that the hook's command has yet to run. Returns the new
    /// files, ready to be moved into place.
    async fn begin_replacing(
        &mut self,
        change: &mut StagedChange,
    ) -> Result<Vec<NewFile>, ApplyError> {
        let mut new = std::mem::take(&mut change.new);
        self.record.select_backups(&self.plan, &mut new);
        let unsynced = new
            .iter_mut()
            .filter_map(|file| Some((file.dest.clone(), file.unsynced.take()?)))
            .collect();

        let plan = Arc::clone(&self.plan);
        let is_installed = change.installed.is_some();
        let index = change.index;
        let backing_up =
            in_thread(move || prepare_commit(&plan, &new, index, is_installed).map(|()| new));

        let before = self.record.clone();
        self.record.forget_replaced(&change.digests);
        self.record.is_command_pending |= change.needs_command();
        let keys = self.note_newest_facts();

        let writing = async {
            let syncing = in_thread(move || sync_each(unsynced));
            let (new, synced, ()) = tokio::join!(backing_up, syncing, keys.save(self));
            synced.and(new)
        };
        if !change.is_forced && change.lines.is_empty() {
            return writing.await;
        }

        // Save `is_command_pending` before replacing files, so that the command still runs after a
        // crash.
        if !overlaps_disk_work(&self.plan) {
            let new = writing.await?;
            self.save().await?;
            return Ok(new);
        }

        // Sync the state file and the new files concurrently. Their order does not matter, since nothing is replaced yet.
        let (new, saved) = tokio::join!(writing, self.save());
        if new.is_err() && saved.is_ok() {
            self.record = before;
            // The new files could not be written, so save the previous state again. Ignore an
            // error: the command then stays marked as pending, which only causes one extra run.
            let _ = self.save().await;
        }
        let new = new?;
        saved.map(|()| new)
    }

    /// Waits until the change's files are durable, and then records the change as applied.
    pub(crate) async fn finish(&mut self, mut change: StagedChange) -> Result<(), ApplyError> {
        change.wait_until_durable().await?;

        if self.record.is_command_pending || change.has_new_content() {
            self.acted_at = change.index;
            let units = HookUnits::of(&self.plan.hook);
            self.down_unit = Box::pin(units.find_down()).await;
        } else if self.record.has_other_history(&self.client, change.index) {
            self.acted_at = 0;
        }

        if self.plan.is_service() || !self.record.site.is_empty() {
            self.record.pass_in_site(&self.plan, &self.client, &change);

            let release = change.find_release();
            if let Some(balancer) = &mut self.balancer {
                balancer.pass(release.clone());
            }

            let saving =
                self.on_disk(move |plan, _| balancer_release::save(plan, release.as_deref()));
            self.warn_on_error(saving.await);
        }

        if let Some(basis) = change.basis.take() {
            self.keep_release(&basis).await;
        }

        let cluster = self
            .runner
            .context
            .iter()
            .find(|(name, _)| *name == "ETCD_CLUSTER_ID");
        let cluster = cluster
            .map(|(_, id)| id.clone())
            .filter(|id| !id.is_empty());

        // In a rebuilt or restored cluster, the unit has run before the change that adds the service.
        let is_other_cluster = self.record.cluster.is_some() && self.record.cluster != cluster;
        if is_other_cluster || change.index < self.record.index {
            self.record.site.was_unit_off = false;
        }
        self.record.cluster = cluster;

        self.record.index = change.index;
        self.record.tree = change.tree;
        self.record.was_whole = !change.is_partial;
        self.plan.note_pass(&mut self.record);
        self.record
            .files
            .retain(|dest, _| !change.pruned.contains(dest));
        self.record.confirm_writes();
        self.record.end_command();
        self.save().await?;

        let pruned = change.pruned;
        self.on_disk(move |plan, record| {
            for dest in &pruned {
                backup::retire(plan, dest);
            }
            OwnedPaths::update(plan, |owned| owned.finish(record)).map(drop)
        })
        .await
    }

    /// Returns whether `change` is rendered from other expiring keys than the last good files.
    pub(super) fn has_other_expiring_keys(&self, change: &StagedChange) -> bool {
        let inputs = self
            .record
            .ledger
            .passed
            .as_ref()
            .zip(change.basis.as_ref());
        inputs.is_some_and(|(passed, new)| passed.expiring != new.digests.expiring)
    }

    /// Prevents a hook that uses the wrong API (v2 or v3) from overwriting another program's file
    /// with content rendered from no keys.
    ///
    /// Call this when the hook has found none of its keys.
    async fn refuse_unmanaged_overwrite(&self, changed: &[&Path]) -> Result<(), ApplyError> {
        // Protect only non-empty files that this hook did not write.
        let is_foreign = |dest: &&&Path| {
            !self.record.files.contains_key(**dest)
                && dest.metadata().is_ok_and(|found| found.len() > 0)
        };
        let Some(dest) = changed.iter().find(is_foreign) else {
            return Ok(());
        };

        // Look for the hook's keys elsewhere, such as in the other keyspace. If they exist there,
        // the hook is probably misconfigured, so refuse to overwrite the file. Also refuse if the
        // cluster is unavailable.
        let reason = match elsewhere::find(&self.client, &self.plan.subject).await {
            Ok(None) => return Ok(()),
            Ok(Some(warning)) => warning,
            Err(error) => {
                format!("the hook has no keys, and cannot look into the other keyspace ({error})")
            }
        };
        Err(ApplyError::Held(format!(
            "{reason}; to render {} without keys, remove it",
            dest.display()
        )))
    }

    /// Runs disk I/O that needs the plan and the record on a blocking thread.
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&StatePlan, &RenderRecord) -> Result<T, WriteError> + Send + 'static,
    ) -> Result<T, ApplyError> {
        let plan = Arc::clone(&self.plan);
        let record = self.record.clone();
        in_thread(move || work(&plan, &record)).await
    }

    pub(crate) fn log(&self, text: &str) {
        (self.print)(Some(&self.plan.name), text);
    }

    /// Logs a line for each file that `change` has replaced.
    pub(crate) fn log_written(&self, change: &StagedChange) {
        for line in &change.lines {
            self.log(line);
        }
    }

    /// Logs the failure of a step that the hook can do without.
    pub(crate) fn warn_on_error(&self, result: Result<(), ApplyError>) {
        if let Err(error) = result {
            self.log(&format!("warning: {error}"));
        }
    }

    pub(crate) async fn save(&self) -> Result<(), ApplyError> {
        let file = Arc::clone(&self.file);
        let record = self.record.clone();
        let saved = tokio::task::spawn_blocking(move || file.save(&record)).await?;
        saved.map_err(|error| ApplyError::Record(self.plan.state.clone(), error))
    }
}
