//! Carries out the deployer's tasks between trials: requests and repairs.

use std::time::Instant;

use oxetcd_fleet::rollout::Request;
use oxetcd_rollout::host::deployer::RepairResult;

use super::Executor;
use crate::hook::install::deploy::ApplyError;
use crate::hook::install::site::in_place;
use crate::hook::record::drift::save_edits;

impl Executor {
    pub(super) async fn take_step(&mut self, request: Request) {
        self.turn
            .take_step(&self.applier, &mut self.deployer, request)
            .await;
        Box::pin(self.forgo_refused_turns()).await;
        Box::pin(self.choose_first_release()).await;
    }

    /// Writes missing or externally edited output files again, without running the hook's command.
    pub(super) async fn restore_files(&mut self) {
        let applier = &self.applier;
        if applier.plan.is_service() {
            applier.warn_on_error(applier.on_disk(save_edits).await);
        }

        let mut result = self.renew_good_files().await;
        if result.is_ok() {
            result = self.applier.restore().await;
        }
        self.end_repair(result.map(|()| true));
    }

    pub(super) async fn rewrite_files(&mut self) {
        let result = match self.prepared.clone() {
            Some(prepared) => self.applier.rewrite(prepared).await,
            None => Ok(false),
        };
        self.end_repair(result);
    }

    pub(super) async fn repair_in_place(&mut self, may_reload: bool) {
        self.applier.refresh_context();
        let result = match Box::pin(self.restore_and_reload(may_reload)).await {
            Ok(()) if in_place::stays_down(&mut self.applier).await => RepairResult::Down,
            Ok(()) => RepairResult::Repaired,
            Err(error) => RepairResult::Failed(self.fail(&error)),
        };

        self.deployer.repaired(result, Instant::now());
        self.observe().await;
    }

    async fn restore_and_reload(&mut self, may_reload: bool) -> Result<(), ApplyError> {
        let prepared = self.prepared.clone().expect("drift has rendered files");
        let paths = in_place::restore_paths(&self.applier, prepared).await?;
        self.note_drift().await;

        let mut loaded = in_place::load_system_files(&self.applier, &paths).await;
        if may_reload {
            loaded = loaded.and(in_place::reload_units(&self.applier, &paths).await);
        }

        // Only warn, because the files are restored, and `status` asks for a restart anyway.
        if let Err(error) = loaded {
            self.print(&format!(
                "warning: cannot load the restored files: {}",
                error.summary()
            ));
        }
        Ok(())
    }

    fn end_repair(&mut self, is_written: Result<bool, ApplyError>) {
        if let Err(error) = &is_written {
            self.print(&format!("warning: {error}"));
        }
        self.deployer.restored(is_written.unwrap_or(false));
    }
}
