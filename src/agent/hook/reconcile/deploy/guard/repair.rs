//! Repairs missing or externally edited output files while the hook is blocked from applying its
//! current keys. The repair restores the last good files, and needs no rollout turn.

use super::Guard;
use crate::agent::hook::reconcile::deploy::apply::ApplyError;
use crate::agent::rollout::Status;
use crate::fleet::rollout::Obstacle;

impl Guard {
    /// Restores missing or externally edited output files while the hook is not allowed to apply
    /// changes, for example because its rollout is halted.
    pub(super) async fn repair(&mut self) {
        if self.is_held {
            return self.replace_lost_files().await;
        }

        let is_blocked = || {
            matches!(
                self.machine.status(),
                Status::Waiting(_) | Status::RolledBack(_)
            )
        };
        if self.is_unchecked
            && self.machine.queue_status().is_some()
            && is_blocked()
            && self.claims.get().is_some()
            && !self.attempt.record.has_never_passed()
            && !self.attempt.record.is_command_pending
            && self.attempt.plan.signature_of_files().contains(&None)
        {
            if let Err(error) = self.recover_lost_files().await {
                self.print(&format!("warning: {error}"));
            }
            self.is_unchecked = false;
        }

        self.keep_good_files().await;
    }

    /// Restores output files that have disappeared, for example from `/run` after a reboot.
    ///
    /// The hook's command must then run again, which normally waits for a rollout turn.
    async fn recover_lost_files(&mut self) -> Result<(), ApplyError> {
        let is_restored = match self.prepared.clone() {
            Some(prepared) if !self.attempt.plan.rolls_back => {
                self.attempt.rewrite(prepared).await?
            }
            _ if self.attempt.lacks_good_files().await => {
                self.attempt.restore().await.map(|()| true)?
            }
            Some(_) | None => false,
        };
        if !is_restored {
            return Ok(());
        }

        self.owes_command = true;
        let was_lost_at_start = std::mem::take(&mut self.began_without_files);
        let is_down = match self.attempt.probe_service().await {
            Some(passes) => !passes,
            None => was_lost_at_start && !self.has_announced_service().await,
        };

        // The command cannot disrupt a service that is already down, so run it without a turn,
        // unless the host is drained.
        if is_down && !self.machine.is_drained() {
            self.begin();
            let result = self.attempt.restart(&self.to_terms()).await;
            self.update(|status| status.running_since = None);
            result?;
            self.owes_command = false;
            self.observe().await;
        }
        Ok(())
    }

    /// Restores the last good files if another program has edited or deleted them. Acts only after
    /// a rollback, or while the hook's rollout is halted.
    async fn keep_good_files(&mut self) {
        let has_failed = matches!(
            self.machine.status(),
            Status::RolledBack(_) | Status::Waiting(Obstacle::Halted { .. })
        );
        if !has_failed
            || !std::mem::take(&mut self.is_unchecked)
            || !self.attempt.plan.rolls_back
            || self.claims.get().is_none()
            || self.find_intact().is_some()
            || !self.attempt.lacks_good_files().await
        {
            return;
        }

        // If the hook uses `rollout`, restore the files without running its command. The command
        // would need a turn, and a halted rollout grants none.
        if self.registration.is_none() {
            self.machine.repair_rollback();
        } else if let Err(error) = self.attempt.restore().await {
            self.print(&format!("warning: {error}"));
        }
    }

    /// Recreates missing output files, such as those in `/run` after a reboot. To do so, runs a
    /// rollback to the last good files, without waiting for a rollout turn.
    ///
    /// Called only when the files cannot be rendered again, because the cluster was replaced by one
    /// that lacks the hook's keys.
    async fn replace_lost_files(&mut self) {
        if !std::mem::take(&mut self.is_unchecked)
            || !self.attempt.plan.rolls_back
            || self.claims.get().is_none()
            || matches!(self.machine.status(), Status::Failed(_))
            || !self.attempt.plan.signature_of_files().contains(&None)
            || !self.attempt.lacks_good_files().await
        {
            return;
        }

        self.begin();
        let result = self.attempt.roll_back(&self.to_terms()).await;
        if let Err(error) = result.and(self.attempt.save().await) {
            self.fail(&error);
        }
        self.update(|status| status.running_since = None);
    }
}
