//! Records and reports drift: changes that other programs make to the hook's files.

use std::sync::Arc;

use super::Guard;
use crate::hook::reconcile::deploy::apply::in_thread;
use crate::hook::reconcile::storage::drift::{correct_attributes, list_drift};
use crate::hook::reconcile::storage::record::Deviation;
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
        let Ok((detector, changes)) = inspecting.await else {
            return;
        };
        self.drift = detector;

        // Log only the external edits that `drift: report` preserves. Any other edit is logged when
        // the hook overwrites it.
        for (dest, change) in &changes {
            let stays = self.attempt.plan.leaves_edits()
                && matches!(change.deviation, Deviation::Content(_));
            if stays && self.attempt.record.drift.get(dest) != Some(change) {
                self.print(&format!(
                    "warning: {} was changed by another program; leaving it because of `drift: report` (remove it to have it written again)",
                    dest.display()
                ));
            }
        }

        if changes != self.attempt.record.drift {
            self.attempt.record.drift = changes;
            if let Err(error) = self.attempt.save().await {
                self.print(&format!("warning: {error}"));
            }
        }
        self.update(|status| status.notices.drift = list_drift(&self.attempt.record));
    }
}
