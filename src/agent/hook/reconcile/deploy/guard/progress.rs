//! Reports which key changes the hook has applied or failed to apply. The leader derives each
//! change's outcome from these reports.

use super::Guard;
use crate::fleet::rollout::progress::HookProgress;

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
        self.update(|status| {
            if let Some(progress) = &mut status.progress {
                change(progress);
                if self.attempt.plan.hook.site.is_some() {
                    progress.acted_at = Some(self.attempt.record.site.acted_at);
                }
            }
        });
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
