//! Records what a site's hook must remember of a successful change.

use std::sync::Arc;

use super::balancer::Installed;
use super::inputs::BalancerInputs;
use crate::hook::reconcile::deploy::{Applier, in_thread};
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

        self.forget_other_switches();

        let has_other_history =
            index < self.record.index || self.record.cluster != self.client.cluster_id();
        let site = &mut self.record.site;
        if self.record.is_command_pending && !is_repetition {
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
