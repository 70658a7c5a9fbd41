//! Reads the deployer's settings and facts from the hook's plan and state file.

use oxetcd_rollout::host::contact::ContactCheck;
use oxetcd_rollout::host::deployer::{Deployer, HostFacts, Settings};

use crate::hook::install::deploy::Applier;
use crate::hook::install::units::owned_units::has_systemd;
use crate::hook::output::is_in_place;
use crate::hook::render::prepare::Prepared;

pub(super) fn start_deployer(applier: &Applier) -> Deployer {
    let Applier { plan, record, .. } = applier;
    // Only a turn keeps `before-start` from running on several hosts at once.
    let must_migrate = record.has_never_passed() && plan.has_before_start();

    let site = plan.hook.site.as_ref();
    let settings = Settings {
        options: plan.options(),
        definition: plan.to_definition(),
        is_from_key: plan.hook.source.is_some(),
        withholds: plan.withholds(),
        names_services: !plan.named_services().is_empty(),
        healthy_for: plan.hook.healthy_for,
        canary_healthy_for: site
            .map_or(plan.hook.canary_healthy_for, |site| site.canary_healthy_for),
        needs_first_turn: record.had_other_key || must_migrate,
        is_from_change: plan.is_from_change,
        must_prepare: plan.must_prepare(record),
        guards_first_run: site.is_none(),
        names_units: !plan.hook.list_loaded_units().is_empty(),
        watches_restarts: plan.hook.restarts_units() && has_systemd(),
    };
    let facts = HostFacts {
        has_missing_file: plan.signature_of_files().contains(&None),
        ..applier.to_recorded_facts()
    };

    let progress = record.progress.clone().unwrap_or_default();
    let mut deployer = Deployer::new(settings, progress, record.evidence.clone(), &facts);
    if record.is_command_pending && !record.site.contact.is_empty() {
        let check = ContactCheck::new(&record.site.contact, plan.contact_timeout());
        deployer.resume_contact_check(check);
    }
    deployer
}

/// Returns whether the hook installed the files of `prepared` before it had any guard, and their
/// command has yet to pass.
pub(super) fn has_unguarded_change(applier: &Applier, prepared: &Prepared) -> bool {
    let Applier { plan, record, .. } = applier;
    let was_guarded = record.progress.is_some() || record.ledger.passed.is_some();
    let is_unfinished = record.is_command_pending && !record.has_never_passed();
    if plan.at_once.is_none() || plan.is_service() || was_guarded || !is_unfinished {
        return false;
    }

    // Read the disk, because such a hook saves the digests of its files only once they have passed.
    let files = prepared.files.as_ref();
    files.is_ok_and(|files| files.iter().all(is_in_place))
}

/// Returns the index of the keys that the hook last applied, according to its state file.
/// Returns 0 unless that index is known to be valid in the current cluster.
pub(super) fn find_saved_index(applier: &Applier, prepared: &Prepared) -> u64 {
    let record = &applier.record;
    if record.has_other_history(&applier.client, prepared.index) {
        0
    } else {
        record.index
    }
}
