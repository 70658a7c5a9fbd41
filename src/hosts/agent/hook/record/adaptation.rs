//! Adapts a hook's record to the settings with which the hook starts.

use oxetcd_system::host::atomic_file;

use super::error::StateError;
use super::state_file::{FORMAT, RenderRecord};
use super::{migrate, release};
use crate::hook::plan::state::StatePlan;

impl RenderRecord {
    /// Updates the record to match the hook's settings, which may have been edited since the record
    /// was saved. Also deletes rollback files that are no longer of use.
    pub(crate) fn adapt(&mut self, plan: &StatePlan) -> Result<(), StateError> {
        let had_good = plan.good_path().exists();
        // Delete the files saved for rollback if rollback is now off, or if the files could be
        // stale. A record without `format` comes from a run without rollback, which did not update
        // those files.
        if self.format.is_none() || !plan.rolls_back {
            atomic_file::remove_if_exists(&plan.good_path()).map_err(StateError::Write)?;
        }

        self.format = plan.is_guarded().then_some(FORMAT);

        // Discard the saved progress if rollback was turned off, or if the hook now has no
        // `verify`, rollback or `rollout`. A pending command still runs, because
        // `is_command_pending` stays set.
        if !plan.is_guarded() || had_good && !plan.rolls_back {
            self.progress = None;
        }

        if let Some(progress) = &mut self.progress {
            progress.recover(self.is_command_pending);
        }

        let accepted = plan.find_previous(self).unwrap_or(plan).limits();
        self.evidence.complete(&plan.to_definition(), accepted);

        if plan.at_once.is_none() {
            self.forget_services();
        }

        migrate::adopt_hook_file(self, plan);
        migrate::convert_unsettled_facts(&mut self.ledger);
        if !plan.keeps_releases() && std::mem::take(&mut self.ledger).passed.is_some() {
            self.templates.clear();
            self.facts.clear();
            release::remove_all(plan).map_err(StateError::Write)?;
        }
        Ok(())
    }
}
