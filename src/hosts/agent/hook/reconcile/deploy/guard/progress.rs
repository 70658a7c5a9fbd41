//! Reports which key changes the hook has applied or failed to apply. The leader derives each
//! change's outcome from these reports.

use oxetcd_fleet::rollout::progress::HookProgress;

use super::Guard;
use crate::hook::reconcile::site::modes::list_kept_modes;

impl Guard {
    /// Publishes the hook's progress in applying its keys, including any failure. Call this only
    /// between attempts to apply them, because it reports that no attempt is running.
    pub(super) fn show_progress(&self) {
        let facts = self.attempt.to_recorded_facts();
        self.update_progress(|progress| {
            if progress.applied == 0 {
                progress.applied = self.find_saved_index().unwrap_or(0);
            }
            self.deployer.show_progress(progress, &facts);
        });
    }

    pub(super) fn update_progress(&self, change: impl FnOnce(&mut HookProgress)) {
        let is_service = self.attempt.plan.is_service();
        self.update(|status| {
            // Send the modes in the report that ends a change, so that `apply` can warn of them.
            // Until the hook has passed, they may be those of its previous version.
            if self.attempt.record.hook == self.attempt.plan.hook.source {
                status.notices.kept_modes = list_kept_modes(&self.attempt.plan);
            }

            if let Some(progress) = &mut status.progress {
                let applied_before = progress.applied;
                if is_service {
                    self.show_effect(progress);
                }
                change(progress);

                // A site's change ends only once the reports say which hosts it has altered.
                if is_service && progress.applied > applied_before {
                    self.notify.report_soon();
                }
            }
        });
    }

    /// Adds when a site's hook last altered the host, in the cluster of the rendered keys.
    fn show_effect(&self, progress: &mut HookProgress) {
        let record = &self.attempt.record;
        if let Some(cluster) = self.find_rendered_cluster() {
            progress.restrict_to(cluster);
            progress.cluster = Some(cluster.to_owned());
        } else if progress.cluster.is_none() {
            progress.cluster.clone_from(&record.cluster);
        }

        progress.acted_at = if progress.cluster == record.cluster {
            Some(record.site.acted_at)
        } else {
            Some(0)
        };
    }

    /// Returns whether a site's files were rendered from the keys of a cluster that is gone.
    pub(super) fn has_keys_of_former_cluster(&self) -> bool {
        let clusters = self
            .find_rendered_cluster()
            .zip(self.attempt.client.cluster_id());
        self.attempt.plan.is_service()
            && clusters.is_some_and(|(rendered, present)| rendered != present)
    }

    fn find_rendered_cluster(&self) -> Option<&str> {
        self.prepared.as_ref()?.removals.cluster.as_deref()
    }

    /// Returns the index of the keys that the hook last applied, according to its state file.
    /// Returns `None` unless that index is known to be valid in the current cluster.
    pub(super) fn find_saved_index(&self) -> Option<u64> {
        let record = &self.attempt.record;
        let is_same_cluster = record.cluster == self.attempt.client.cluster_id();
        // After a restore from backup, the saved index can be ahead of the current keys.
        let is_past = record.index <= self.prepared.as_ref()?.index;
        (is_same_cluster && is_past).then_some(record.index)
    }
}
