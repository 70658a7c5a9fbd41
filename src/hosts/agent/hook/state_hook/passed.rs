//! Renders the release that last passed on this host with newer expiring keys, for a refresh, a rollback
//! and `hook write`.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::hook::install::deploy::{Applier, ApplyError};
use crate::hook::keys::rewind::{Expiring, read_past};
use crate::hook::plan::state::{FilePlan, StatePlan};
use crate::hook::record::release::Release;
use crate::hook::record::state_file::InputDigests;
use crate::hook::render::prepare::{Prepared, look_up_host, prepare};

impl Applier {
    /// Returns the plan of the hook's version that last passed, without its turns.
    pub(super) fn to_passed_plan(&self) -> Arc<StatePlan> {
        let present = &self.plan;
        let mut plan = StatePlan::clone(present.find_previous(&self.record).unwrap_or(present));
        plan.at_once = None;
        plan.rolls_back = present.rolls_back;
        plan.implied.clone_from(&present.implied);
        plan.host = present.host.clone();
        Arc::new(plan)
    }

    /// Renders the release that last passed with the expiring keys of `latest`.
    pub(super) async fn render_passed_release(
        &mut self,
        plan: &Arc<StatePlan>,
        latest: &Prepared,
    ) -> Result<Prepared, ApplyError> {
        let (Some(present), Some(passed)) = (&latest.release, self.record.inputs.clone()) else {
            return Ok(latest.clone());
        };
        if passed.has_release_of(&present.digests) {
            self.save_pending_release(present).await;
            return Ok(latest.clone());
        }

        // A copied tree loses the files of expired keys, unless their removal waits for another hook.
        let mut prepared = self.render_release(plan, passed, present).await?;
        prepared.removals.prunes_trees = !latest.removals.is_deferred;
        Ok(prepared)
    }

    /// Renders the release with the digests `passed`, and with the expiring keys of `present`.
    pub(super) async fn render_release(
        &mut self,
        plan: &Arc<StatePlan>,
        passed: InputDigests,
        present: &Release,
    ) -> Result<Prepared, ApplyError> {
        let release = self.find_passed_release(plan, &passed).await.ok_or_else(|| {
            ApplyError::Held(String::from(
                "the keys that last passed here can no longer be read; correct or undo the newer change",
            ))
        })?;

        let installed = self.installed.as_deref().unwrap_or(&*release);
        let in_force = [installed.rendered_keys(), release.rendered_keys()];
        let present_keys = present.rendered_keys();
        let mut tree = present_keys.with_permanent_keys_of(&release.tree, &in_force);
        // Keep the index, because the newer permanent keys are not applied.
        tree.index = self.record.index.min(tree.index);
        let tree = Arc::new(tree);

        let client = &self.client;
        let rendering_plan = Arc::new(release.to_rendering_plan(plan));
        // Ignore a failed lookup of the host's name, because `prepare` reports it.
        let _ = look_up_host(&rendering_plan, &tree, client).await;
        let mut prepared = prepare(Arc::clone(&rendering_plan), Arc::clone(&tree), Ok(())).await;
        Box::pin(prepared.consult(&rendering_plan, &tree, client)).await;
        self.runner.output.learn_secrets(&prepared.secrets);

        // Leave out the items that an edit of a local hook has added. A copied tree may gain files.
        if let Ok(files) = &mut prepared.files {
            let record = &self.record;
            files.retain(|file| {
                let item = plan.find_exact_item(&file.dest);
                record.has_written(&file.dest) || item.is_none_or(FilePlan::is_absent)
            });
        }

        // Keep the items that such an edit has dropped.
        prepared.removals.is_deferred = true;

        let is_held = |key: &&str| {
            !tree.is_permanent(key) && tree.find(key).is_some_and(|node| node.has_value())
        };
        let held = present_keys.list_permanent_keys().filter(is_held);
        let refreshed = Arc::new(Release {
            digests: InputDigests {
                expiring: present.digests.expiring.clone(),
                ..passed
            },
            held: held.map(String::from).collect(),
            refreshed: Some(tree),
            ..Release::clone(&release)
        });

        self.save_pending_release(&refreshed).await;
        prepared.release = Some(refreshed);
        Ok(prepared)
    }

    /// Finds the release with these digests in memory, in the state directory or in the cluster's history.
    async fn find_passed_release(
        &mut self,
        plan: &StatePlan,
        digests: &InputDigests,
    ) -> Option<Arc<Release>> {
        if self.release.is_none() {
            self.release = Release::load(plan, digests, &self.record.templates).map(Arc::new);
        }

        if self.release.is_none() {
            let wanted = digests.to_view(self.record.index);
            let subjects = plan.watched_subjects();
            let reading = read_past(&self.client, &subjects, &wanted, Expiring::Present);
            let tree = Box::pin(reading).await?;
            self.release = Some(Arc::new(Release {
                digests: digests.clone(),
                tree,
                refreshed: None,
                held: BTreeSet::new(),
                templates: self.record.templates.clone(),
            }));
        }
        self.release.clone()
    }
}
