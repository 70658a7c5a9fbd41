//! Warns of what a plan could not see: the modes of adopted files, and the units that outlast their services.

use std::collections::BTreeMap;

use super::comparison::Comparison;
use super::input::LoadedSite;
use super::locate::format_diagnostic;
use super::print::warning_to_json;
use crate::ctl::Exit;
use crate::ctl::change::ChangeReport;
use crate::ctl::rollout::explain::{RESPONSE_TIMEOUT, to_line};
use crate::ctl::rollout::print_progress;
use crate::ctl::session::Session;
use crate::fleet::rollout::advice::quote;
use crate::fleet::site::SiteStatus;
use crate::site::plan::{Action, PlanInput, warn_of_kept_modes};

/// Prints the warnings that the plan lacked, and adds them to `report`.
pub(super) async fn report_warnings(
    session: &Session,
    site: &LoadedSite,
    comparison: &Comparison,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    let changes = &comparison.plan.changes;
    let mut files = changes.iter().flat_map(|change| &change.effect.files);
    let adds_files = files.any(|file| file.action == Action::Add);
    let removes_services = changes
        .iter()
        .any(|change| change.effect.action == Action::Remove);
    if !adds_files && !removes_services {
        return Ok(());
    }

    let request = session.client.fetch_site_status(site.name());
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, request).await;
    let status = response.ok().and_then(Result::ok);

    if adds_files {
        report_modes(session, site, comparison, status.as_ref(), report)?;
    }
    if removes_services {
        report_running_units(session, comparison, status.as_ref(), report)?;
    }
    Ok(())
}

/// Warns of the adopted files whose mode contradicts their default.
fn report_modes(
    session: &Session,
    site: &LoadedSite,
    comparison: &Comparison,
    status: Option<&SiteStatus>,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    let Some(status) = status else {
        let warning = "etcdctl: warning: cannot check the modes of adopted files; run etcdctl plan";
        print_progress(session, warning);
        return Ok(());
    };

    let mut warnings = warn_of_kept_modes(&PlanInput {
        compiled: &site.compiled,
        stored: &comparison.stored,
        status,
        secrets: &site.secrets,
        allowed_missing: &[],
    });
    warnings.retain(|warning| !comparison.plan.warnings.contains(warning));

    for warning in &warnings {
        print_progress(session, &format_diagnostic(warning));
    }
    report.add(
        "adoptionFindings",
        "",
        warnings.iter().map(warning_to_json).collect(),
    )
}

/// Warns of the units that still run on the hosts from which the apply has removed their services.
fn report_running_units(
    session: &Session,
    comparison: &Comparison,
    status: Option<&SiteStatus>,
    report: &mut ChangeReport,
) -> Result<(), Exit> {
    let Some(status) = status else {
        let warning =
            "etcdctl: warning: cannot check whether the units of the removed services still run";
        print_progress(session, warning);
        return Ok(());
    };

    let changes = comparison.plan.changes.iter();
    let removals = Vec::from_iter(changes.filter(|change| change.effect.action == Action::Remove));
    let mut running = BTreeMap::<&str, Vec<&str>>::new();
    for (name, host) in &status.hosts {
        for removal in removals
            .iter()
            .filter(|removal| removal.hosts.contains(name))
        {
            if let Some(unit) = host.running_units.get(&removal.service) {
                running.entry(unit).or_default().push(name);
            }
        }
    }

    for (unit, hosts) in &mut running {
        hosts.dedup();
        let warning = format!(
            "etcdctl: warning: {unit} still runs on {}, because the site did not create that unit; to stop it there: systemctl disable --now {}",
            hosts.join(", "),
            quote(unit)
        );
        print_progress(session, &to_line(&warning));
    }
    report.add("runningUnits", "", serde_json::json!(running))
}
