//! Reads the deployer's settings and facts from the hook's plan and state file.

use oxetcd_rollout::host::contact::ContactCheck;
use oxetcd_rollout::host::deployer::{Deployer, HostFacts, Settings};

use crate::hook::reconcile::deploy::Applier;
use crate::hook::reconcile::rendering::prepare::Prepared;
use crate::hook::reconcile::setup;
use crate::hook::reconcile::storage::site::UnitBaseline;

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

/// Returns the index of the keys that the hook last applied, according to its state file.
/// Returns 0 unless that index is known to be valid in the current cluster.
pub(super) fn find_saved_index(applier: &Applier, prepared: &Prepared) -> u64 {
    let record = &applier.record;
    let is_same_cluster = record.cluster == applier.client.cluster_id();
    // After a restore from backup, the saved index can be ahead of the current keys.
    let is_past = record.index <= prepared.index;
    if is_same_cluster && is_past {
        record.index
    } else {
        0
    }
}
