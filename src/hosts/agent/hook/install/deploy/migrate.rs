//! Finds the release of files that 0.9.0 has installed without recording it, as for a hook with written guards.
//!
//! Usually the present keys render those files, and are adopted. During a halt they do not, and without the earlier
//! release, a failover could only be rendered with the values that have failed.

use std::sync::Arc;

use oxetcd_rollout::host::release::Facts;

use super::Applier;
use crate::hook::keys::rewind::list_past_candidates;
use crate::hook::keys::state::KeyReadError;
use crate::hook::record::release::Release;
use crate::hook::render::prepare::Prepared;
use crate::hook::render::release::ReleaseRendering;

impl Applier {
    /// Reads the keys at the index of the files in place, and records them as the passed release if they render
    /// exactly those files. Fails if the cluster has not answered, so that the search is repeated.
    pub(super) async fn recover_passed_release(
        &mut self,
        latest: &Prepared,
    ) -> Result<(), Box<KeyReadError>> {
        let Self { plan, record, .. } = &*self;
        let has_settled_files =
            !record.has_never_passed() && !record.is_command_pending && !plan.is_untried(record);
        if !has_settled_files || self.balancer.is_some() || self.has_files_of(latest) {
            return Ok(());
        }

        let plan = self.to_passed_plan();
        let index = self.record.index;
        let newest = self.keys.newest_facts().cloned().unwrap_or_default();
        let subjects = plan.watched_subjects();

        for tree in Box::pin(list_past_candidates(&self.client, &subjects, index)).await? {
            let release = Arc::new(Release::capture(&plan, &tree));

            // The files have no facts if the hook's first expiring key has just appeared.
            for facts in [&newest, &Facts::default()] {
                let rendering = ReleaseRendering {
                    plan: &plan,
                    release: Arc::clone(&release),
                    facts,
                    present: latest.basis.as_ref().map(|present| &present.tree),
                    index,
                };
                let rendered = Box::pin(rendering.render_content(&self.client)).await;
                if let (Some(basis), true) = (&rendered.basis, self.has_files_of(&rendered)) {
                    // 0.9.0 has counted the facts in the state of such a hook.
                    if let (Some(present), false) = (&latest.basis, facts.0.is_empty()) {
                        let states = [
                            present.digests.permanent.clone(),
                            plan.to_state(&present.tree),
                        ];
                        self.record.earlier_state = Some(states);
                    }
                    self.keep_release(basis).await;
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Gives `latest` the state that 0.9.0 has reported for its permanent keys, until they pass or change. A halt
    /// would take any other state for a correction.
    pub(crate) fn keep_earlier_state(&mut self, latest: &mut Prepared) {
        let record = &mut self.record;
        let Some([permanent, earlier]) = &record.earlier_state else {
            return;
        };

        let passed = record.ledger.passed.as_ref();
        let has_passed = passed.is_some_and(|passed| passed.permanent == *permanent);
        let present = latest.basis.as_ref();
        let has_changed = present.is_some_and(|present| present.digests.permanent != *permanent);
        if has_passed || has_changed {
            record.earlier_state = None;
        } else if latest.state == *permanent {
            latest.state.clone_from(earlier);
        }
    }

    fn has_files_of(&self, prepared: &Prepared) -> bool {
        let recorded = &self.record.files;
        prepared.files.as_ref().is_ok_and(|files| {
            let mut rendered = files.iter();
            files.len() == recorded.len()
                && rendered.all(|file| recorded.get(&file.dest) == Some(&file.content.to_digest()))
        })
    }
}
