//! Gathers the facts from which the hook's deployer decides.

use oxetcd_rollout::host::contact::ContactCheck;
use oxetcd_rollout::host::deployer::{Deployer, HostFacts, Settings, Stop};

use super::Executor;
use crate::hook::reconcile::deploy::Applier;
use crate::hook::reconcile::keys::feed::FeedState;
use crate::hook::reconcile::setup;
use crate::hook::reconcile::storage::drift::has_loss_of_turn;
use crate::hook::reconcile::storage::record::RenderRecord;
use crate::hook::reconcile::storage::site::UnitBaseline;
use crate::hook::shutdown::Stage;

impl Applier {
    pub(super) fn start_deployer(&self) -> Deployer {
        let Self { plan, record, .. } = self;
        // Only a turn keeps `before-start` from running on several hosts at once.
        let site = plan.hook.site.as_ref();
        let must_migrate =
            record.has_never_passed() && site.is_some_and(|site| site.before_start.is_some());

        let settings = Settings {
            options: plan.options(),
            definition: plan.to_definition(),
            is_from_key: plan.hook.source.is_some(),
            withholds: plan.withholds(),
            names_services: !plan.named_services().is_empty(),
            healthy_for: plan.hook.healthy_for,
            canary_healthy_for: site.and_then(|site| site.canary_healthy_for),
            needs_first_turn: record.had_other_key
                || plan.is_from_change
                || plan.must_prepare(record)
                || must_migrate,
        };
        let facts = HostFacts {
            has_missing_file: plan.signature_of_files().contains(&None),
            ..self.to_recorded_facts()
        };

        let progress = record.progress.clone().unwrap_or_default();
        let mut deployer = Deployer::new(settings, progress, record.evidence.clone(), &facts);
        if record.is_command_pending && !record.site.contact.is_empty() {
            let check = ContactCheck::new(&record.site.contact, plan.contact_timeout());
            deployer.resume_contact_check(check);
        }
        deployer
    }

    /// Returns the facts that the state file has. Trials and reports depend on no others.
    pub(super) fn to_recorded_facts(&self) -> HostFacts {
        let baseline = self.record.site.unit_before;
        HostFacts {
            has_found_no_health: self.record.has_never_passed()
                && matches!(
                    baseline,
                    Some(UnitBaseline::Stopped | UnitBaseline::Running)
                ),
            is_command_pending: self.record.is_command_pending,
            has_never_passed: self.record.has_never_passed(),
            must_prepare: self.plan.must_prepare(&self.record) || setup::is_needed(&self.plan.hook),
            has_services: !self.record.services.is_empty(),
            has_previous_version: self.plan.find_previous(&self.record).is_some(),
            ..HostFacts::default()
        }
    }
}

impl Executor {
    pub(super) fn gather_facts(&self, feed: &FeedState, stage: Stage) -> HostFacts {
        let Applier { plan, record, .. } = &self.applier;
        let latest = self.turn.deferred.as_ref().or(self.prepared.as_ref());
        let stop = match stage {
            _ if self.code.is_some() => Some(Stop::Interrupt),
            Stage::Running => None,
            Stage::Retiring => Some(Stop::Retire),
            Stage::Stopping | Stage::Terminating | Stage::Killing => Some(Stop::Interrupt),
        };

        HostFacts {
            lacks_claims: self.claims.get().is_none(),
            // Spare other hooks the system calls, because only a guarded hook repairs files.
            has_missing_file: plan.is_guarded()
                && !has_loss_of_turn(plan, record)
                && plan.signature_of_files().contains(&None),
            has_intact_files: self.find_intact().is_some(),
            has_outage: feed.outage.is_some(),
            is_stale: latest.is_some_and(|prepared| prepared.index < feed.start)
                || self.has_keys_of_former_cluster(),
            is_suspended: self.prepared.is_none() && self.update(|status| status.is_suspended()),
            has_finished_transition: plan.has_finished_transition(record)
                && RenderRecord::peek(&plan.state).hook == record.hook,
            stop,
            ..self.applier.to_recorded_facts()
        }
    }
}
