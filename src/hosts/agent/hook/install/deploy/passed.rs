//! Renders the release that last passed on this host with the newest facts, for a refresh, a rollback
//! and `hook write`.

use std::sync::Arc;

use oxetcd_rollout::host::release::Facts;

use super::{Applier, ApplyError};
use crate::hook::plan::state::{FilePlan, StatePlan};
use crate::hook::render::prepare::Prepared;
use crate::hook::render::release::ReleaseRendering;

impl Applier {
    /// Returns the plan of the hook's version that last passed, without its turns.
    pub(crate) fn to_passed_plan(&self) -> Arc<StatePlan> {
        let present = &self.plan;
        let mut plan = StatePlan::clone(present.find_previous(&self.record).unwrap_or(present));
        plan.at_once = None;
        plan.rolls_back = present.rolls_back;
        plan.host = present.host.clone();
        plan.has_volatile_successor = present.has_volatile_files();
        Arc::new(plan)
    }

    /// Renders the release that last passed with the newest facts. Those include the facts of `latest`.
    pub(crate) async fn render_passed_release(
        &mut self,
        latest: &Prepared,
    ) -> Result<Prepared, ApplyError> {
        let passed = self.record.ledger.passed.as_ref();
        let replacements = self.keys.digest_replacements(&self.record.ledger);
        let has_replacement = replacements.is_some_and(|digest| !digest.is_empty());
        let is_newer = (latest.basis.as_ref().zip(passed)).is_some_and(|(present, passed)| {
            has_replacement || !passed.has_release_of(&present.digests)
        });
        let (Some(facts), true) = (self.keys.facts.newest().cloned(), is_newer) else {
            return Ok(latest.clone());
        };

        // A copied tree loses the files of expired keys, unless their removal waits for another hook.
        let mut prepared = self.render_passed_with(&facts, Some(latest), true).await?;
        prepared.removals.prunes_trees = !latest.removals.is_deferred;
        Ok(prepared)
    }

    async fn render_passed_with(
        &mut self,
        facts: &Facts,
        latest: Option<&Prepared>,
        may_create_files: bool,
    ) -> Result<Prepared, ApplyError> {
        let plan = self.to_passed_plan();
        let present = latest.and_then(|latest| latest.basis.as_ref());
        let facts = &facts.beside(|key| self.record.ledger.is_replacement(key));
        let rendering = ReleaseRendering {
            plan: &plan,
            release: self.find_passed_release().await?,
            facts,
            present: present.map(|present| &present.tree),
            index: latest.map_or(self.record.index, |latest| {
                latest.index.min(self.record.index)
            }),
        };

        let mut prepared = if may_create_files {
            Box::pin(rendering.render(&self.client)).await
        } else {
            Box::pin(rendering.render_content(&self.client)).await
        };
        self.runner.output.learn_secrets(&prepared.secrets);

        // Leave out the items that an edit of a local hook has added. A copied tree may gain files.
        if let Ok(files) = &mut prepared.files {
            files.retain(|file| {
                let item = plan.find_exact_item(&file.dest);
                self.record.has_written(&file.dest) || item.is_none_or(FilePlan::is_absent)
            });
        }

        // Keep the items that such an edit has dropped.
        prepared.removals.is_deferred = true;
        Ok(prepared)
    }

    /// Makes [`Self::restore`] write the last good files with the newest facts. The copies of those files
    /// are only a cache: they are rendered again if they have other facts, or if a reboot has lost them.
    ///
    /// `latest` is the latest rendering, if the hook has read its keys since it started.
    pub(crate) async fn renew_good_files(
        &mut self,
        latest: Option<&Prepared>,
    ) -> Result<(), ApplyError> {
        if let Some(latest) = latest {
            self.follow_facts(latest).await;
        } else if self.keys.facts.newest().is_some() {
            // Ignore an error here, because the copies may make the release unnecessary.
            let _ = Box::pin(self.find_passed_release()).await;
        }

        let is_complete = self.load_good_files().await?.is_complete();
        let facts = self.keys.digest_facts(&self.record.ledger);
        if is_complete && self.record.ledger.has_copies_with(facts.as_deref()) {
            self.note_newest_facts().save(self).await;
            return Ok(());
        }

        let newest = self.keys.facts.newest().cloned();
        let error = match self.renew_with(newest, latest, is_complete).await {
            Ok(()) => {
                self.note_newest_facts().save(self).await;
                return Ok(());
            }
            Err(error) if error.is_shutdown() => return Err(error),
            Err(error) => error,
        };

        // The failed change may be the reason why a key has expired, so a rollback must not wait for that
        // key. Keep the facts that the service already has.
        let ledger = &self.record.ledger;
        let passed = ledger.passed.as_ref();
        let has_lost_release = self.keys.passed.is_none();
        let has_no_facts = passed.is_some_and(|passed| passed.expiring.is_empty());
        let may_use_copies = ledger.has_copies_with(None) || has_lost_release && has_no_facts;
        if !is_complete || !may_use_copies {
            let installed = self.keys.facts.installed().cloned();
            self.renew_with(installed, latest, is_complete).await?;
        }
        self.log(&format!(
            "keeping the expiring keys that are in force: {error}"
        ));
        Ok(())
    }

    /// Renders and checks the last good files with `facts`.
    async fn renew_with(
        &mut self,
        facts: Option<Facts>,
        latest: Option<&Prepared>,
        is_complete: bool,
    ) -> Result<(), ApplyError> {
        let facts = facts.ok_or_else(|| {
            let reason = "the last good files must be rendered again, and the keys cannot be read";
            ApplyError::Held(reason.to_owned())
        })?;
        let mut prepared = self
            .render_passed_with(&facts, latest, !is_complete)
            .await?;
        self.refresh_backends(&mut prepared).await;
        let files = prepared.files.clone().map_err(ApplyError::Prepare)?;
        let rendered_with = prepared
            .basis
            .as_ref()
            .map(|basis| basis.digests.expiring.clone());

        // Only run the checks here. `restore` writes the files itself.
        drop(self.write_and_check(prepared).await?);

        self.good.proven = None;
        let mut good = self.load_good_files().await?;
        good.renew(&self.plan, &files);
        self.good.proven = Some(good);
        self.good.rendered_with = rendered_with;
        Ok(())
    }
}
