//! Gives a host's first install the last good release, while the present one is halted or must wait.
//!
//! That release may have an earlier definition of a hook in a key. The store proves the author only of the
//! present one, but the other hosts have run the earlier one, and the digest of their keys identifies it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::View;
use oxetcd_rollout::host::release::{Facts, TurnScope};

use super::{Executor, facts};
use crate::hook::install::deploy::Applier;
use crate::hook::keys::rewind::read_past;
use crate::hook::plan::state::StatePlan;
use crate::hook::record::release::Release;
use crate::hook::render::prepare::Prepared;
use crate::hook::render::release::ReleaseRendering;

/// The pause before a host gives up the last good release, so that it does not switch between two
/// releases in a busy loop.
const FALLBACK_PAUSE: Duration = Duration::from_secs(1);

/// The least time between two failed attempts to read the last good release.
const READ_PAUSE: Duration = Duration::from_secs(5);

impl Executor {
    /// Switches between the present release and the last good one, after a response of the cluster.
    pub(super) async fn choose_first_release(&mut self) {
        if self.turn.deferred.is_some() {
            if self.deployer.has_outdated_fallback() {
                self.prepared = self.turn.deferred.take();
                tokio::time::sleep(FALLBACK_PAUSE).await;
                self.observe().await;
            }
            return;
        }

        let Some(good) = self.deployer.find_fallback().cloned() else {
            return;
        };
        let may_begin =
            self.deployer.find_awaited_hook().is_none() || self.has_local_predecessors();
        let lacked_at = self.turn.lacked_last_good_at;
        let has_paused = lacked_at.is_none_or(|time| time.elapsed() >= READ_PAUSE);

        if may_begin
            && has_paused
            && self.claims.get().is_some()
            && let Some((plan, prepared)) = self.render_last_good(&good).await
        {
            if !Arc::ptr_eq(&plan, &self.applier.plan) {
                self.applier.plan = plan;
                self.deployer = facts::start_deployer(&self.applier);
                self.has_earlier_definition = true;
            }
            self.turn.deferred = self.prepared.replace(prepared);
            self.observe().await;
        }
    }

    /// Returns whether this host has all that the last good release comes after: the hooks in `after`
    /// have passed here with their own files, and a balancer has its backends.
    fn has_local_predecessors(&self) -> bool {
        let after = &self.applier.plan.hook.after;
        let mut have_passed = true;
        self.notify.inspect(|name, status| {
            if after.iter().any(|earlier| earlier == name) {
                let progress = status.progress.as_ref();
                have_passed &=
                    progress.is_some_and(|progress| progress.applied > 0 && !progress.is_edited);
            }
        });
        have_passed && self.applier.find_backend_wait().is_none()
    }

    /// Renders the permanent keys of the version `good` with the newest facts, if the hook can apply them.
    /// Returns the plan of that version too.
    async fn render_last_good(&mut self, good: &View) -> Option<(Arc<StatePlan>, Prepared)> {
        let applier = &self.applier;
        let Applier { plan, client, .. } = applier;
        // The command of a hook without files reads the keys itself, and would get the present values.
        if !plan.has_templates() {
            return None;
        }

        let past = read_past(client, &plan.watched_subjects(), good, plan.turn_scope()).await;
        let past = past.and_then(|tree| {
            if plan.is_outdated_in(&tree) {
                Some((Arc::new(plan.to_earlier_version(&tree)?), tree))
            } else {
                Some((Arc::clone(plan), tree))
            }
        });
        self.turn.lacked_last_good_at = past.is_none().then(Instant::now);
        let (plan, tree) = past?;

        // If expiring keys take turns, they belong to the last good version too.
        let past_facts = Facts(tree.list_facts());
        let present = self.prepared.as_ref()?;
        let (facts, keys) = match plan.turn_scope() {
            TurnScope::Releases => (applier.keys.newest_facts()?, &present.basis.as_ref()?.tree),
            TurnScope::Everything => (&past_facts, &tree),
        };
        let rendering = ReleaseRendering {
            plan: &plan,
            release: Arc::new(Release::capture(&plan, &tree)),
            facts,
            present: Some(keys),
            index: good.index,
        };
        let prepared = Box::pin(rendering.render(client)).await;
        if prepared.files.is_err() || prepared.hold.is_some() {
            return None;
        }

        applier.runner.output.learn_secrets(&prepared.secrets);
        applier.log(&format!(
            "the present state must wait; applying that of index {}",
            good.index
        ));
        Some((plan, prepared))
    }
}
