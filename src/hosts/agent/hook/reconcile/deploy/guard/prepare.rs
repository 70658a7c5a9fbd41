//! Runs the hook's `prepare`, which precedes all checks, writes and withdrawals of a change.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_rollout::host::deployer::Trial;
use oxetcd_rollout::host::preparation::{HookEdit, PrepareNeed};

use super::Guard;
use crate::hook::event::state::{Lock, StateError};
use crate::hook::reconcile::deploy::apply::{ApplyError, Attempt};
use crate::hook::reconcile::output::WriteError;
use crate::hook::reconcile::storage::registration::REQUEST_TIMEOUT;
use crate::hook::reconcile::writable::find_read_only;
use crate::hook::shutdown::Stage;
use crate::hook::{command, unconfined};

/// The polling interval while another hook of this host runs its `prepare`.
const LOCK_EVERY: Duration = Duration::from_millis(100);

/// The number of changes of a hook's key that are searched for an undo.
const SEARCHED_CHANGES_MAX: usize = 64;

impl Guard {
    /// Runs `prepare` if it is due, and succeeds if the change may continue.
    pub(super) async fn run_prepare(&mut self, trial: &mut Trial) -> Result<(), ApplyError> {
        let plan = Arc::clone(&self.attempt.plan);
        let (Some(command), Some(rendering)) = (plan.digest_prepare(), &self.prepared) else {
            return Ok(());
        };
        // Do nothing irreversible for a change that is certain to fail.
        if let Err(error) = &rendering.files {
            return Err(ApplyError::Prepare(Arc::clone(error)));
        }

        let need = self.attempt.record.preparation.find_need(&command);
        let is_due = self.attempt.is_prepare_due(need).await?;
        if is_due {
            self.execute_prepare().await?;
            self.attempt.record.preparation.note_run(&command);
            self.attempt.save().await?;
        } else if need == PrepareNeed::UnlessEarlier {
            self.print(
                "warning: skipping prepare after an undo, although this host has run only a later one; to run it, change its text",
            );
        } else {
            self.print("skipping prepare, which has already run on this host");
        }

        if plan.lacks_owner {
            plan.with_owners().map_err(ApplyError::MissingOwner)?;
            return Err(ApplyError::NewOwner);
        }
        if !is_due {
            return Ok(());
        }

        // The command can take minutes, in which the hook or the fleet may have changed.
        if *self.attempt.stage.borrow() >= Stage::Stopping {
            return Err(ApplyError::Interrupted);
        }
        self.renew_turn(trial).await
    }

    async fn execute_prepare(&mut self) -> Result<(), ApplyError> {
        let plan = Arc::clone(&self.attempt.plan);
        let stage = self.attempt.stage.clone();
        let _lock = self
            .follow_during(lock_prepare(&plan.state, &stage))
            .await?;

        let spec = plan.to_spec(plan.hook.prepare.as_deref().unwrap_or_default());
        let mut input = self.attempt.begin_input();
        input.unit = unconfined::choose_unit(&plan.name, &plan.state);

        // Give the commands of following another buffer, so that they leave the output alone.
        self.print("running prepare");
        let output = std::mem::take(&mut self.attempt.output);
        let running = Box::pin(command::run(Arc::new(spec), input, stage));
        let outcome = self.follow_during(running).await;
        self.attempt.output = output;

        if outcome.is_success() {
            Ok(())
        } else if *self.attempt.stage.borrow() >= Stage::Stopping {
            // The failure may only mean that the host is shutting down.
            Err(ApplyError::Interrupted)
        } else if plan.hook.site.is_some()
            && let Some(path) = find_read_only(&plan, &self.attempt.record)
        {
            // Report the fault of the disk, which probably has failed the command too.
            self.print(&format!("prepare {outcome}"));
            Err(ApplyError::Write(WriteError::new(
                path,
                nix::Error::EROFS.into(),
            )))
        } else {
            Err(ApplyError::PrepareCommand(outcome))
        }
    }

    async fn renew_turn(&mut self, trial: &mut Trial) -> Result<(), ApplyError> {
        let Some(mut request) = trial.terms.confirmation.clone() else {
            return Ok(());
        };
        self.check_service_names(request.hook.get_or_insert_default())
            .await;
        let Some(registration) = &self.registration else {
            return Ok(());
        };

        let sending = self.attempt.client.send_step(&registration.group, &request);
        let reason = match timeout(REQUEST_TIMEOUT, sending).await {
            Ok(Ok(response)) => match trial.terms.renew(response) {
                Ok(()) => return Ok(()),
                Err(error) => error.to_string(),
            },
            Ok(Err(error)) => format!("cannot confirm the turn after prepare: {error}"),
            Err(_) => String::from("cannot confirm the turn after prepare: no response"),
        };
        Err(ApplyError::Postponed(reason))
    }
}

impl Attempt {
    /// Returns whether `prepare` must run, which may depend on the history of the hook's key.
    async fn is_prepare_due(&self, need: PrepareNeed) -> Result<bool, ApplyError> {
        let (Some(source), true) = (&self.plan.hook.source, need.depends_on_edits()) else {
            return Ok(need != PrepareNeed::None);
        };

        let query = HistoryQuery {
            limit: Some(SEARCHED_CHANGES_MAX),
            values: true,
            ..HistoryQuery::last_change_of(source.api, &source.key)
        };
        let postpone = |cause: String| {
            let key = source.label();
            ApplyError::Postponed(format!(
                "cannot read the history of {key} for prepare: {cause}"
            ))
        };
        let changes = match timeout(REQUEST_TIMEOUT, self.client.fetch_history(&query)).await {
            Ok(Ok(page)) => page.changes,
            Ok(Err(error)) => return Err(postpone(error.to_string())),
            Err(_) => return Err(postpone(String::from("no response"))),
        };

        let passed = self.find_passed_index(&changes);
        let edits = Vec::from_iter(changes.iter().map(|change| HookEdit {
            id: change.id,
            undoes: change.undoes,
            is_new: change.index > passed,
        }));
        Ok(need.is_due(&edits))
    }

    /// Returns the index up to which the hook has passed with `changes`, which are newest first.
    fn find_passed_index(&self, changes: &[HistoryEntry]) -> u64 {
        let index = self.record.index;
        let next = changes.iter().rfind(|change| change.index > index);
        let (Some(next), Some(passed)) = (next, &self.record.hook) else {
            return index;
        };

        // A v2 change spans several indices, and the hook may have recorded one of the earlier ones.
        let mut written = next.keys.iter().filter_map(|diff| diff.after.as_deref());
        if written.any(|text| text == passed.text.as_bytes()) {
            next.index
        } else {
            index
        }
    }
}

/// Waits for the `prepare` of other hooks, because a package manager fails if another one runs.
async fn lock_prepare(
    state: &Path,
    stage: &watch::Receiver<Stage>,
) -> Result<Option<Lock>, ApplyError> {
    while *stage.borrow() < Stage::Stopping {
        match Lock::take(&state.with_file_name(".prepare")) {
            Err(StateError::InUse(_)) => sleep(LOCK_EVERY).await,
            taken => return Ok(taken.ok()),
        }
    }
    Err(ApplyError::Interrupted)
}
