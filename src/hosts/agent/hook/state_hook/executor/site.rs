//! Fits the steps that only a site's hook has between the executor's tasks and the steps of a trial.

use tokio::sync::watch;

use oxetcd_fleet::hook_keys::SOURCE_NAME;
use oxetcd_hookfile::render::PrepareError;
use oxetcd_hookfile::wanted::Rendered;
use oxetcd_rollout::host::deployer::Step;

use super::Executor;
use super::prepare::Preparer;
use crate::hook::install::balancer::Balancer;
use crate::hook::install::deploy::ApplyError;
use crate::hook::install::site::overwrite::find_refusal;
use crate::hook::keys::feed::FeedState;
use crate::hook::record::refusal::StoredRefusal;

impl Executor {
    /// Follows a balancer's backends between two tasks.
    pub(super) async fn follow_backends(&mut self) {
        if self.find_following().is_none() {
            return;
        }

        let was_intact = self.find_intact().is_some();
        if !self.applier.follow_backends().await {
            return;
        }
        if was_intact && let Some(passed) = &mut self.passed {
            passed.signature = self.applier.plan.signature_of_files();
        }
        self.observe().await;
    }

    pub(super) fn preparer(&mut self) -> Preparer<'_> {
        Preparer {
            may_follow: self.find_following().is_some(),
            applier: &mut self.applier,
        }
    }

    /// Returns the balancer, if it may follow between tasks.
    pub(super) fn find_following(&self) -> Option<&Balancer> {
        // A replaced cluster has only some of the instances, and a rollback follows by itself.
        if self.is_held || self.claims.get().is_none() || self.deployer.is_rolling_back() {
            return None;
        }
        self.applier.balancer.as_ref()
    }

    /// Updates what a site's service knows of the host, and refuses foreign files, before `step`.
    pub(super) async fn inspect_host(&mut self, step: Step) -> Result<(), ApplyError> {
        if self.find_following().is_some() {
            self.applier.follow_backends().await;
        }
        if self.applier.plan.hook.site_unit().is_some() {
            self.applier.locate_host()?;
        }
        self.refresh_edit().await?;
        self.refuse_overwrite(self.list_rendered(), step == Step::Prepare)
            .await?;
        Box::pin(self.applier.note_unit_baseline()).await?;
        Box::pin(self.applier.note_switch()).await
    }

    /// Renders a balancer's edit with the recorded instances.
    pub(super) async fn refresh_edit(&mut self) -> Result<(), ApplyError> {
        if let Some(reason) = self.applier.find_backend_wait() {
            return Err(ApplyError::Postponed(reason));
        }
        let Some(prepared) = &mut self.prepared else {
            return Ok(());
        };

        self.applier.refresh_backends(prepared).await;
        match &prepared.files {
            // A failure of the host must not halt the rollout.
            Err(error) if matches!(**error, PrepareError::Lost(_)) => {
                Err(ApplyError::Postponed(error.to_string()))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Refuses foreign files as soon as a change arrives. Call this before the hook waits or asks for
    /// its turn, because the other hosts take that as a sign that it has found none.
    pub(super) async fn survey_paths(&mut self, feed: &watch::Receiver<FeedState>) {
        let index = self.prepared.as_ref().map(|prepared| prepared.index);
        let is_due = self.applier.plan.is_service()
            && self.surveyed != index
            && self.turn.deferred.is_none()
            && self.deployer.machine().can_reject();
        if !is_due {
            return;
        }
        let facts = self.gather_facts(&feed.borrow(), *self.applier.stage.borrow());
        if facts.is_stale || facts.has_outage || facts.lacks_claims || facts.stop.is_some() {
            return;
        }
        self.surveyed = index;

        // A balancer's templates may still lack instances, so only its turn can judge them.
        let plan = &self.applier.plan;
        let mut files = self.list_rendered();
        if !plan.hook.backends().is_empty() {
            files.retain(|file| plan.hook.find_template(&file.dest).is_none());
        }

        // Leave any other error to the turn, which repeats the check.
        if let Err(error @ ApplyError::Foreign { .. }) = self.refuse_overwrite(files, false).await {
            self.reject(&error, index.unwrap_or_default()).await;
        }
    }

    fn list_rendered(&self) -> Vec<Rendered> {
        let files = self.prepared.as_ref().map(|prepared| &prepared.files);
        files.into_iter().flatten().flatten().cloned().collect()
    }

    async fn refuse_overwrite(
        &self,
        files: Vec<Rendered>,
        precedes_prepare: bool,
    ) -> Result<(), ApplyError> {
        let refusal = self
            .applier
            .on_disk(move |plan, record| find_refusal(plan, record, files, precedes_prepare))
            .await?;

        if let Some(ApplyError::Foreign { path, diff, .. }) = &refusal {
            let saved = StoredRefusal::save(&self.applier.plan.state, path, diff);
            self.publish_refusal(Some(diff.clone()), saved);
        }
        refusal.map_or(Ok(()), Err)
    }

    /// Forgets the last refusal if the hook has now passed with its path.
    pub(super) fn forget_refusal(&self) {
        let plan = &self.applier.plan;
        if plan.is_service()
            && let Some(refusal) = StoredRefusal::load(&plan.state)
            && plan.find_item(&refusal.path).is_some()
        {
            self.publish_refusal(None, StoredRefusal::remove(&plan.state));
        }
    }

    fn publish_refusal(&self, diff: Option<String>, saved: std::io::Result<()>) {
        if let Err(error) = saved {
            self.print(&format!("warning: cannot update the saved diff: {error}"));
        }
        self.notify
            .update(SOURCE_NAME, |status| status.refused_diff = diff);
        self.notify.report_soon();
    }
}
