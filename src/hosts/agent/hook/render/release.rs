//! Renders a release other than the present one. A refresh, a rollback, a balancer that follows its backends and
//! a new host in a halted rollout all do that here, and always with the facts that the caller knows to be the newest.

use std::sync::Arc;

use oxetcd_client::Client;
use oxetcd_hookfile::copies::list_wanted;
use oxetcd_hookfile::render::{PrepareError, Templates};
use oxetcd_hookfile::wanted::{Content, Rendered};
use oxetcd_rollout::host::release::Facts;
use oxetcd_template::sandbox;
use oxetcd_template::watched::tree::Tree;

use super::prepare::{Prepared, look_up_host, prepare};
use super::secrecy::hide_secrets;
use crate::hook::keys::instances::to_backends;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::release::{Basis, Release};
use crate::hook::record::site::BackendLists;

/// The inputs of a rendering of an earlier release.
pub(crate) struct ReleaseRendering<'a> {
    pub(crate) plan: &'a StatePlan,
    pub(crate) release: Arc<Release>,
    pub(crate) facts: &'a Facts,
    /// The present keys, which supply the empty directories and the identity of the cluster.
    pub(crate) present: Option<&'a Tree>,
    /// The index that the rendering reports, because the newer permanent keys are not applied.
    pub(crate) index: u64,
}

impl ReleaseRendering<'_> {
    /// Renders the files, and asks the cluster which of them are secret.
    pub(crate) async fn render(&self, client: &Client) -> Prepared {
        let (plan, tree) = self.to_inputs();
        // Ignore a failed lookup of the host's name, because `prepare` reports it.
        let _ = look_up_host(&plan, &tree, client).await;

        let mut prepared = self.prepare(&plan, &tree).await;
        Box::pin(prepared.consult(&plan, &tree, client)).await;
        prepared
    }

    /// Renders new content for files that exist. That needs no cluster, because they keep their modes.
    pub(crate) async fn render_content(&self, client: &Client) -> Prepared {
        let (plan, tree) = self.to_inputs();
        if plan.host.facts().name.is_none() {
            let _ = look_up_host(&plan, &tree, client).await;
        }

        let mut prepared = self.prepare(&plan, &tree).await;
        hide_secrets(&plan, &tree, client, &mut prepared).await;
        prepared
    }

    async fn prepare(&self, plan: &Arc<StatePlan>, tree: &Arc<Tree>) -> Prepared {
        let mut prepared = prepare(Arc::clone(plan), Arc::clone(tree), Ok(())).await;
        prepared.basis = Some(Arc::new(Basis::new(Arc::clone(&self.release), tree)));
        prepared
    }

    fn to_inputs(&self) -> (Arc<StatePlan>, Arc<Tree>) {
        // An edit may have changed which keys the hook watches.
        let parts = self.plan.watched_subjects().into_iter().map(|subject| {
            let empty = Tree::empty(&subject.key, subject.api, 0);
            let mut watched = self.present.into_iter().flat_map(Tree::parts);
            let found = watched.find(|part| part.root == empty.root);
            found.cloned().unwrap_or(empty)
        });

        let mut tree = Tree::join(parts.collect()).with_keys(&self.release.keys, &self.facts.0);
        tree.index = self.index;
        let plan = self.release.to_rendering_plan(self.plan);
        (Arc::new(plan), Arc::new(tree))
    }
}

impl Release {
    /// Returns all paths of a balancer with the instances in `lists`.
    pub(crate) async fn render_paths(
        &self,
        plan: &StatePlan,
        lists: &BackendLists,
    ) -> Result<Vec<Rendered>, PrepareError> {
        let texts = self.render_texts(plan, lists).await?;
        list_wanted(&self.hook, &self.keys, texts, &plan.list_owners()).map_err(PrepareError::Copy)
    }

    /// Returns the file of each template of a balancer with the instances in `lists`, without a mode or an owner.
    pub(crate) async fn render_templates(
        &self,
        plan: &StatePlan,
        lists: &BackendLists,
    ) -> Result<Vec<Rendered>, Arc<PrepareError>> {
        let texts = self.render_texts(plan, lists).await?;
        let dests = self
            .hook
            .templates
            .iter()
            .map(|template| template.dest.clone());
        let contents = texts.into_iter().map(|text| Content::File(text.into()));
        Ok(dests
            .zip(contents)
            .map(|(dest, content)| Rendered::new(dest, content))
            .collect())
    }

    async fn render_texts(
        &self,
        plan: &StatePlan,
        lists: &BackendLists,
    ) -> Result<Vec<String>, PrepareError> {
        let templates = Templates {
            hook: &self.hook,
            ..plan.to_templates()
        };
        let mut job = templates.to_job(&self.keys, self.host.clone())?;
        if let Some(site) = &mut job.site {
            site.backends = to_backends(lists);
        }
        Ok(sandbox::run(job, &self.keys).await?.texts)
    }
}
