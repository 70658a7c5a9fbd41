//! Records and reports drift: changes that other programs make to the hook's files.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use oxetcd_rollout::host::deployer::{Trial, TrialKind};

use super::Guard;
use crate::hook::reconcile::deploy::apply::in_thread;
use crate::hook::reconcile::site::starts::{UnitStart, read_starts};
use crate::hook::reconcile::storage::attributes::correct_attributes;
use crate::hook::reconcile::storage::drift::list_drift;
use crate::hook::reconcile::storage::record::{Deviation, ForeignChange};
use crate::hook::reconcile::storage::unchecked::has_unchecked_files;
use crate::hook::status;

impl Guard {
    /// Records the changes that other programs have made to the hook's files, and restores the
    /// files' modes and owners.
    ///
    /// Call this before any action that may write a file, so that an edit is recorded before it is
    /// overwritten. Call it again afterwards, to record that the file was restored.
    pub(super) async fn note_drift(&mut self) {
        self.record_drift().await;

        // Do not restore modes and owners while the hook has no rendered files to apply. The hook
        // may be paused because its keys are missing, and a paused hook must leave manual changes
        // alone.
        if self.prepared.is_none() || !std::mem::take(&mut self.drift.needs_correction) {
            return;
        }

        let plan = Arc::clone(&self.attempt.plan);
        let record = self.attempt.record.clone();
        if let Err(error) = in_thread(move || correct_attributes(&plan, &record)).await {
            self.print(&format!("warning: {error}"));
        }
    }

    /// Compares the files of a site's service with the rendered ones, once `trial` has passed.
    pub(super) async fn compare_after_turn(&mut self, trial: &Trial) {
        let plan = Arc::clone(&self.attempt.plan);
        if !plan.is_service() || trial.kind == TrialKind::Checks {
            return;
        }

        // Forget what the previous turn has left, because this one has written those paths again.
        let record = &mut self.attempt.record;
        record
            .drift
            .retain(|_, change| change.is_from_turn != Some(true));
        self.drift.end_turn(record);
        self.record_drift().await;

        let has_restarted = plan.restarts_units() || trial.terms.restart.is_some();
        let mut changes = self.attempt.record.drift.clone();
        for (dest, change) in &mut changes {
            change.has_foreign_restart = false;
            if has_restarted {
                change.running_units.clear();
            }

            let differs = !change.is_restored && change.deviation != Deviation::Attributes;
            if differs && !change.is_only_reported(&plan) {
                change.is_from_turn = Some(true);
                self.print(&format!(
                    "warning: {} differs from the rendered version at the end of its turn",
                    dest.display()
                ));
            }
        }
        self.publish_drift(changes).await;
    }

    /// Records that the unit of the start `ended` has restarted, and so has read the restored files.
    pub(super) async fn note_restart(&mut self, ended: &UnitStart) {
        let mut changes = self.attempt.record.drift.clone();
        for change in changes.values_mut() {
            if change.running_units.get(&ended.unit) == Some(&ended.time) {
                change.running_units.remove(&ended.unit);
                change.has_foreign_restart = true;
            }
        }
        self.publish_drift(changes).await;
    }

    async fn record_drift(&mut self) {
        let plan = Arc::clone(&self.attempt.plan);
        let is_due =
            self.claims.get().is_some() && self.drift.is_outdated(&plan, &self.attempt.record);
        if !is_due || has_unchecked_files(&plan) {
            return;
        }

        let mut detector = std::mem::take(&mut self.drift);
        let record = self.attempt.record.clone();
        let inspecting = tokio::task::spawn_blocking(move || {
            let changes = detector.inspect(&plan, &record, status::now());
            (detector, changes)
        });
        let Ok((detector, mut changes)) = inspecting.await else {
            return;
        };
        self.drift = detector;

        // Log only the external edits that `drift: report` preserves. Any other edit is logged when
        // the hook overwrites it.
        for (dest, change) in &changes {
            let stays = change.is_only_reported(&self.attempt.plan);
            if stays && self.attempt.record.drift.get(dest) != Some(change) {
                self.print(&format!(
                    "warning: {} was changed by another program; leaving it because of `drift: report` (remove it to have it written again)",
                    dest.display()
                ));
            }
        }

        self.note_running_units(&mut changes).await;
        self.publish_drift(changes).await;
    }

    /// Adds the service's units to each of the `changes` that has just been restored.
    async fn note_running_units(&self, changes: &mut BTreeMap<PathBuf, ForeignChange>) {
        let known = &self.attempt.record.drift;
        for (dest, change) in changes {
            if change.is_restored && known.get(dest) != Some(change) {
                change.running_units = Box::pin(read_starts(&self.attempt.plan.hook)).await;
            }
        }
    }

    async fn publish_drift(&mut self, changes: BTreeMap<PathBuf, ForeignChange>) {
        if changes != self.attempt.record.drift {
            self.attempt.record.drift = changes;
            if let Err(error) = self.attempt.save().await {
                self.print(&format!("warning: {error}"));
            }
        }

        let notices = list_drift(&self.attempt.plan, &self.attempt.record);
        self.update(|status| status.notices.drift = notices);
    }
}
