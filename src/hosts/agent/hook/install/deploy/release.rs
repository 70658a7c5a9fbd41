//! Keeps the release of the last good files, and decides when to save it.
//!
//! Each save is synced and has all keys, so it precedes a command only if a restart could not do without it.

use std::sync::Arc;

use super::Applier;
use crate::hook::output::WriteError;
use crate::hook::record::release::Release;

impl Applier {
    /// Records and saves the release of files that have passed.
    pub(super) async fn keep_release(&mut self, release: Arc<Release>) {
        self.adopt_release(Arc::clone(&release));
        if self.saved_release != Some(release.summarize()) {
            self.save_release(release).await;
        }
    }

    /// Records `release` as that of the last good files, without saving it.
    pub(crate) fn adopt_release(&mut self, release: Arc<Release>) {
        self.record.inputs = Some(release.digests.clone());
        self.record.templates.clone_from(&release.templates);
        self.release = Some(release);
    }

    /// Saves the release of files that have not passed yet, unless only its expiring keys are new.
    ///
    /// The cluster no longer has the value of a held key. If the key expires again, the saved value
    /// must go before the service gets the new one, or a restart could bring a former primary back.
    pub(crate) async fn save_pending_release(&mut self, release: &Arc<Release>) {
        let is_saved = self.saved_release.as_ref().is_some_and(|saved| {
            saved.digests.has_release_of(&release.digests) && saved.held == release.held
        });
        if !is_saved {
            self.save_release(Arc::clone(release)).await;
        }
    }

    /// Saves `release` if the hook has ever had expiring keys.
    async fn save_release(&mut self, release: Arc<Release>) {
        let has_expiring_keys = !release.digests.expiring.is_empty() || !release.held.is_empty();
        if !has_expiring_keys && !self.plan.release_path().exists() {
            return;
        }

        let summary = release.summarize();
        let saving = self.on_disk(move |plan, _| {
            release
                .save(plan)
                .map_err(|error| WriteError::new(&plan.release_path(), error))
        });
        let result = saving.await;
        self.saved_release = result.is_ok().then_some(summary);
        self.warn_on_error(result);
    }
}
