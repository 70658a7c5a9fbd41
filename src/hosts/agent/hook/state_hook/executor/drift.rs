//! Records and reports drift: changes that other programs make to the hook's files.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use oxetcd_base::util::file_lock::FileLock;
use oxetcd_rollout::host::deployer::{Trial, TrialKind, Update};

use crate::hook::install::deploy::Applier;
use crate::hook::install::site::starts::{UnitStart, read_starts};
use crate::hook::record::attributes::correct_attributes;
use crate::hook::record::drift::{DriftDetector, list_drift};
use crate::hook::record::state_file::{Deviation, ForeignChange};
use crate::hook::record::unchecked::has_unchecked_files;
use crate::hook::status;
use crate::hook::status::notify::Notify;

pub(super) struct DriftMonitor {
    pub(super) detector: DriftDetector,
    pub(super) notify: Rc<Notify>,
    /// The locks on the hook's paths. Until the hook holds them, the files may be another hook's.
    pub(super) claims: Rc<OnceCell<Vec<FileLock>>>,
}

impl DriftMonitor {
    /// Records the changes that other programs have made to the hook's files, and restores the
    /// files' modes and owners.
    ///
    /// Call this before any action that may write a file, so that an edit is recorded before it is
    /// overwritten. Call it again afterwards, to record that the file was restored.
    pub(super) async fn check(&mut self, applier: &mut Applier, has_rendering: bool) {
        self.record(applier).await;

        // Do not restore modes and owners while the hook has no rendered files to apply. The hook
        // may be paused because its keys are missing, and a paused hook must leave manual changes
        // alone.
        if !has_rendering || !std::mem::take(&mut self.detector.needs_correction) {
            return;
        }

        applier.warn_on_error(applier.on_disk(correct_attributes).await);
    }

    /// Compares the files of a site's service with the rendered ones, once `trial` has passed.
    pub(super) async fn compare_after_turn(&mut self, applier: &mut Applier, trial: &Trial) {
        let plan = Arc::clone(&applier.plan);
        if !plan.is_service() || trial.kind == TrialKind::Checks {
            return;
        }

        // Forget what the previous turn has left, because this one has written those paths again.
        let record = &mut applier.record;
        record
            .drift
            .retain(|_, change| change.is_from_turn != Some(true));
        self.detector.end_turn(record);
        self.record(applier).await;

        let has_restarted = plan.restarts_units() || trial.terms.restart.is_some();
        let mut changes = applier.record.drift.clone();
        for (dest, change) in &mut changes {
            change.has_foreign_restart = false;
            if has_restarted {
                let was_unread = !change.running_units.is_empty();
                change.has_caused_restart |= was_unread && trial.terms.update == Update::Drift;
                change.running_units.clear();
            }

            let differs = !change.is_restored && change.deviation != Deviation::Attributes;
            if differs && !change.is_only_reported(&plan) {
                change.is_from_turn = Some(true);
                applier.log(&format!(
                    "warning: {} differs from the rendered version at the end of its turn",
                    dest.display()
                ));
            }
        }
        self.publish(applier, changes).await;
    }

    /// Records that the unit of the start `ended` has restarted, and so has read the restored files.
    pub(super) async fn note_restart(&mut self, applier: &mut Applier, ended: &UnitStart) {
        let mut changes = applier.record.drift.clone();
        for change in changes.values_mut() {
            if change.running_units.get(&ended.unit) == Some(&ended.time) {
                change.running_units.remove(&ended.unit);
                change.has_foreign_restart = true;
            }
        }
        self.publish(applier, changes).await;
    }

    async fn record(&mut self, applier: &mut Applier) {
        let plan = &applier.plan;
        let is_due =
            self.claims.get().is_some() && self.detector.is_outdated(plan, &applier.record);
        if !is_due || has_unchecked_files(plan) {
            return;
        }

        let mut detector = std::mem::take(&mut self.detector);
        let inspecting = applier.on_disk(move |plan, record| {
            let changes = detector.inspect(plan, record, status::now());
            Ok((detector, changes))
        });
        let Ok((detector, mut changes)) = inspecting.await else {
            return;
        };
        self.detector = detector;

        // Log only the external edits that `drift: report` preserves. Any other edit is logged when
        // the hook overwrites it.
        for (dest, change) in &changes {
            let stays = change.is_only_reported(&applier.plan);
            if stays && applier.record.drift.get(dest) != Some(change) {
                applier.log(&format!(
                    "warning: {} was changed by another program; leaving it because of `drift: report` (remove it to have it written again)",
                    dest.display()
                ));
            }
        }

        note_running_units(applier, &mut changes).await;
        self.publish(applier, changes).await;
    }

    async fn publish(&mut self, applier: &mut Applier, changes: BTreeMap<PathBuf, ForeignChange>) {
        if changes != applier.record.drift {
            applier.record.drift = changes;
            applier.warn_on_error(applier.save().await);
        }

        let notices = list_drift(&applier.plan, &applier.record);
        self.notify
            .update(&applier.plan.name, |status| status.notices.drift = notices);
    }
}

/// Adds the service's units to each of the `changes` that has just been restored.
async fn note_running_units(applier: &Applier, changes: &mut BTreeMap<PathBuf, ForeignChange>) {
    let known = &applier.record.drift;
    for (dest, change) in changes {
        if change.is_restored && known.get(dest) != Some(change) {
            change.running_units = Box::pin(read_starts(&applier.plan.hook)).await;
        }
    }
}
