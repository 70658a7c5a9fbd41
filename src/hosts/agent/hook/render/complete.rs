//! The steps between a rendering and its use: questions to the cluster, and records on this host.

use std::io;
use std::sync::Arc;

use oxetcd_client::Client;
use oxetcd_template::watched::tree::Tree;

use super::halted_state::keep_halted_state;
use super::prepare::{Prepared, prepare};
use super::secrecy::hide_secrets;
use super::secret_files::{FetchedMarks, fetch_hook_marks, list_secrets};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::access;
use crate::hook::record::origin::{Origin, fetch_applied_prefixes, find_hold};

/// Renders the hook's templates and consults the cluster. The question about secret keys is under way
/// during the rendering, so that it does not delay the hook's command.
pub(super) async fn prepare_and_consult(
    plan: &Arc<StatePlan>,
    tree: &Arc<Tree>,
    client: &Client,
) -> Prepared {
    let (mut prepared, marks) = tokio::join!(
        prepare(Arc::clone(plan), Arc::clone(tree), Ok(())),
        Box::pin(fetch_hook_marks(plan, tree, client)),
    );
    Box::pin(prepared.complete(plan, tree, client, marks)).await;
    prepared
}

impl Prepared {
    /// Completes a rendering with what only the cluster knows: which keys are secret, and whether
    /// an apply has ended the hold.
    pub(crate) async fn consult(&mut self, plan: &StatePlan, tree: &Tree, client: &Client) {
        let marks = Box::pin(fetch_hook_marks(plan, tree, client)).await;
        self.complete(plan, tree, client, marks).await;
    }

    async fn complete(
        &mut self,
        plan: &StatePlan,
        tree: &Tree,
        client: &Client,
        marks: FetchedMarks,
    ) {
        if self.hold.is_some() && tree.is_oxetcd && !plan.is_service() {
            let mut applied = Vec::new();
            for subject in plan.subjects() {
                let fetching =
                    fetch_applied_prefixes(client, subject.api, &subject.key, tree.index);
                // Without a response, the hook stays held.
                applied.extend(Box::pin(fetching).await.unwrap_or_default());
            }
            if !applied.is_empty() {
                self.hold = find_hold(plan, tree, self.files.as_deref().ok(), &applied);
            }
        }

        Box::pin(keep_halted_state(plan, tree, client, self)).await;
        hide_secrets(plan, tree, client, self).await;
        // A site knows which of its files use a secret, and gives them a default mode.
        if self.hold.is_none()
            && !plan.is_service()
            && let Ok(files) = &mut self.files
        {
            match Box::pin(list_secrets(plan, tree, client, marks, &self.usages, files)).await {
                Ok(masked) => {
                    self.warnings
                        .extend(access::warn_of_public_secrets(plan, files));
                    self.secrets = Arc::new(masked);
                }
                Err(error) => self.files = Err(Arc::new(error)),
            }
        }
    }

    /// Records what a later rendering must know about this one. This blocks.
    pub(crate) fn record(&self, plan: &StatePlan, tree: &Tree) -> io::Result<()> {
        match (&self.hold, &self.files) {
            (Some(hold), _) => Origin::save_hold(plan, hold),
            (None, Err(_)) => Origin::save(plan, tree, None),
            (None, Ok(files)) => {
                Origin::save(plan, tree, Some(&self.usages))?;
                access::note(plan, files)
            }
        }
    }
}
