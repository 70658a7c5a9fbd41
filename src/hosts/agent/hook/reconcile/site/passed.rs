//! Records what a site's hook must remember of a successful change.

use std::sync::Arc;

use oxetcd_hookfile::schema::file::Hook;
use oxetcd_hookfile::steps::predict_steps;

use super::balancer::Installed;
use super::inputs::BalancerInputs;
use crate::hook::reconcile::deploy::{Applier, in_thread};
use crate::hook::reconcile::storage::record::RenderRecord;
use crate::hook::reconcile::storage::site::SiteRecord;

impl Applier {
    /// Updates the record for the keys at `index`. Call this before the rest of the record changes.
    pub(crate) async fn pass_in_site(
        &mut self,
        index: u64,
        inputs: Option<Arc<BalancerInputs>>,
        is_repetition: bool,
    ) {
        if !self.plan.is_service() && self.record.site.is_empty() {
            return;
        }
        if self.record.is_command_pending {
            self.plan.forget_owed_restart();
        }

        let has_acted = !is_repetition && has_effect(&self.record, &self.plan.hook);
        self.forget_other_switches();

        let has_other_history =
            index < self.record.index || self.record.cluster != self.client.cluster_id();
        let site = &mut self.record.site;
        if has_acted {
            site.acted_at = index;
        } else if has_other_history {
            site.acted_at = 0;
        }

        site.inputs = inputs.as_ref().map(|inputs| inputs.digest.clone());
        site.backends
            .retain(|service, _| self.plan.hook.backends().contains(service));
        site.stopped_announcers
            .retain(|file| self.plan.hook.wants_absent(file));
        site.new_packages
            .retain(|package| !self.plan.hook.packages().contains(package));
        if !self.plan.is_service() {
            *site = SiteRecord::default();
        }
        if let Some(balancer) = &mut self.balancer {
            balancer.passed.clone_from(&inputs);
            balancer.install(Installed::Passed);
        }

        let plan = Arc::clone(&self.plan);
        let saving = in_thread(move || BalancerInputs::save(&plan, inputs.as_deref()));
        self.warn_on_error(saving.await);
    }
}

/// Returns whether a pending change has written or run anything. An edit can call for the command of a
/// service that has none, as when it drops the last start command.
fn has_effect(record: &RenderRecord, hook: &Hook) -> bool {
    let site = &record.site;
    let is_idle = hook.words.is_empty()
        && site.changed_paths.is_empty()
        && site.new_packages.is_empty()
        && site.reversals.is_empty()
        && !predict_steps(record.parse_hook().as_ref(), hook, &[]).prepare;
    record.is_command_pending && !is_idle
}
