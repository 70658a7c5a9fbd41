//! Runs what precedes all checks, writes and withdrawals of a change: a service's packages and users,
//! and the hook's `prepare`.

use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_fleet::history::HistoryQuery;
use oxetcd_fleet::report::TurnStep;
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_rollout::host::preparation::{HookEdit, PrepareNeed};

use crate::hook::install::deploy::{Applier, ApplyError, request_or_postpone};
use crate::hook::install::durability::StepWrites;
use crate::hook::install::setup::system_files::to_sysusers_command;
use crate::hook::install::writable::find_read_only;
use crate::hook::output::WriteError;
use crate::hook::process::command::CommandSpec;
use crate::hook::process::shutdown::{Stage, run_until};
use crate::hook::process::unconfined;
use crate::hook::record::lock_file::Lock;

/// The number of changes of a hook's key that are searched for an undo.
const SEARCHED_CHANGES_MAX: usize = 64;

/// The runner of a turn's slow work, during which a balancer must keep following its backends.
pub(super) struct Preparer<'a> {
    pub(super) applier: &'a mut Applier,
    /// Whether the hook has a balancer that may follow.
    pub(super) may_follow: bool,
}

impl Preparer<'_> {
    /// Installs the packages, creates the users and runs `prepare`, as far as each is due. Returns
    /// whether a command has run.
    pub(super) async fn run(&mut self, files: &[Rendered]) -> Result<bool, ApplyError> {
        let plan = Arc::clone(&self.applier.plan);

        if !self.applier.record.site.contact.is_empty() {
            // Save the open paths before a command can close one. A full disk must not stop that command.
            let _ = self.applier.save().await;
        }

        let mut has_run = Box::pin(self.install_packages()).await?;
        if let Some(command) = to_sysusers_command(&plan, &self.applier.record, files)? {
            let _lock = self.lock_preparation().await?;
            let stage = self.applier.stage.clone();
            self.execute_early("systemd-sysusers", plan.to_spec(&command.words), stage)
                .await?;
            has_run = true;
        }
        has_run |= self.run_prepare_if_due().await?;

        if plan.lacks_owner {
            plan.with_owners().map_err(ApplyError::MissingOwner)?;
            return Err(ApplyError::NewOwner);
        }

        // The commands can take minutes, in which the hook may have changed.
        if has_run && self.applier.is_stopping() {
            return Err(ApplyError::Interrupted);
        }
        Ok(has_run)
    }

    /// Returns whether the command has run.
    async fn run_prepare_if_due(&mut self) -> Result<bool, ApplyError> {
        let plan = Arc::clone(&self.applier.plan);
        let (Some(words), Some(command)) = (&plan.hook.prepare, plan.digest_prepare()) else {
            return Ok(false);
        };
        if self.applier.record.preparation.has_passed(&command) {
            return Ok(false);
        }

        let need = self.applier.record.preparation.find_need(&command);
        let is_due = self.is_prepare_due(need).await?;
        if is_due {
            let _lock = self.lock_preparation().await?;
            self.applier.record.preparation.note_start();

            let stage = self.applier.stage.clone();
            self.execute_early("prepare", plan.to_spec(words), stage)
                .await?;
            self.applier.record.preparation.note_run(&command);
            self.applier.save().await?;
        } else if need == PrepareNeed::UnlessEarlier {
            self.applier.log(
                "warning: skipping prepare after an undo, although this host has run only a later one; to run it, change its text",
            );
        } else {
            self.applier
                .log("skipping prepare, which has already run on this host");
        }
        Ok(is_due)
    }

    /// Returns whether `prepare` must run, which may depend on the history of the hook's key.
    async fn is_prepare_due(&self, need: PrepareNeed) -> Result<bool, ApplyError> {
        let (Some(source), true) = (&self.applier.plan.hook.source, need.depends_on_edits()) else {
            return Ok(need != PrepareNeed::None);
        };

        let query = HistoryQuery {
            limit: Some(SEARCHED_CHANGES_MAX),
            values: true,
            ..HistoryQuery::last_change_of(source.api, &source.key)
        };
        let purpose = format!("read the history of {} for prepare", source.label());
        let fetching = Box::pin(self.applier.client.fetch_history(&query));
        let changes = request_or_postpone(&purpose, fetching).await?.changes;

        let passed = self.applier.record.find_passed_index(&changes);
        let edits = Vec::from_iter(changes.iter().map(|change| HookEdit {
            id: change.id,
            undoes: change.undoes,
            is_new: change.index > passed,
        }));
        Ok(need.is_due(&edits))
    }

    /// Waits for the `prepare` of other hooks, because a package manager fails if another one runs.
    pub(super) async fn lock_preparation(&mut self) -> Result<Option<Lock>, ApplyError> {
        let path = self.applier.plan.state.with_file_name(".prepare");
        let runner = self.applier.runner.clone();
        let lock = self.follow_during(runner.lock(&path)).await?;
        if self.applier.is_stopping() {
            return Err(ApplyError::Interrupted);
        }
        Ok(lock)
    }

    /// Runs the command `name` outside the sandbox of the hook service, until it ends or `stage` ends it.
    pub(super) async fn execute_early(
        &mut self,
        name: &'static str,
        spec: CommandSpec,
        stage: watch::Receiver<Stage>,
    ) -> Result<(), ApplyError> {
        let plan = Arc::clone(&self.applier.plan);
        let mut runner = self.applier.runner.clone();
        runner.stage = stage;
        runner.output.take();
        let unit = unconfined::choose_unit(&plan.name, &plan.state);

        let is_continued = self.applier.record.has_unsynced_command;
        let writes = self.begin_writes(is_continued).await?;

        // Go on if the note cannot be saved, because the command may be what frees the disk.
        self.applier.record.has_unsynced_command = true;
        let _ = self.applier.save().await;

        // Give the commands of following another buffer, so that they leave the output alone.
        self.applier.log(&format!("running {name}"));
        let output = self.applier.runner.output.clone();
        output.begin_step(TurnStep::of_command(name).unwrap_or_default());
        self.applier.runner.output = output.fork();
        let result = self.follow_during(runner.run_in(unit, spec)).await;
        self.applier.runner.output = output;

        // Sync after a failure too, because the next try may skip the work that seems to be done.
        let synced = self.sync_writes(writes).await;
        let Err(outcome) = result else {
            return synced;
        };

        if self.applier.is_stopping() {
            // The failure may only mean that the host is shutting down.
            Err(ApplyError::Interrupted)
        } else if let Some(path) = find_read_only(&plan, &self.applier.record) {
            // Report the fault of the disk, which probably has failed the command too.
            self.applier.log(&format!("{name} {outcome}"));
            Err(WriteError::new(path, nix::Error::EROFS.into()).into())
        } else {
            Err(ApplyError::PrepareCommand(name, outcome))
        }
    }

    /// Awaits `task`, and follows a balancer's backends meanwhile.
    pub(super) async fn follow_during<T>(&mut self, task: impl Future<Output = T>) -> T {
        if !self.may_follow {
            return task.await;
        }
        Box::pin(self.applier.follow_during(task)).await
    }

    /// Begins the `writes` of a site's turn, unless they have begun.
    pub(super) async fn begin_turn(
        &mut self,
        writes: &mut Option<StepWrites>,
        is_return: bool,
    ) -> Result<(), ApplyError> {
        if writes.is_none() && self.applier.plan.hook.site.is_some() {
            let record = &self.applier.record;
            let is_continued =
                is_return || record.is_command_pending || record.has_unsynced_command;
            *writes = Some(self.begin_writes(is_continued).await?);
        }
        Ok(())
    }

    /// Syncs what the units and the start commands of a site's service have written in this turn.
    pub(super) async fn sync_turn(&mut self, writes: Option<StepWrites>) -> Result<(), ApplyError> {
        match writes {
            Some(writes) => self.sync_writes(writes).await,
            None => Ok(()),
        }
    }

    async fn begin_writes(&mut self, is_continued: bool) -> Result<StepWrites, ApplyError> {
        let beginning = StepWrites::begin(
            is_continued,
            Arc::clone(&self.applier.plan),
            self.applier.print,
        );
        self.wait_for_disks(beginning).await
    }

    /// Waits until the writes of all commands so far are on disk.
    async fn sync_writes(&mut self, writes: StepWrites) -> Result<(), ApplyError> {
        let syncing = writes.sync(Arc::clone(&self.applier.plan), self.applier.print);
        let result = self.wait_for_disks(syncing).await?;
        self.applier.record.has_unsynced_command = false;
        Ok(result?)
    }

    async fn wait_for_disks<T>(&mut self, task: impl Future<Output = T>) -> Result<T, ApplyError> {
        let stage = self.applier.stage.clone();
        let waiting = Box::pin(run_until(stage, Stage::Terminating, task));
        let result = self.follow_during(waiting).await;
        result.ok_or(ApplyError::Interrupted)
    }
}
