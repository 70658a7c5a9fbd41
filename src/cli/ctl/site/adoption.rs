//! Warns of what a plan could not see: the modes of adopted files.

use oxetcd_site::plan::{Action, PlanInput, warn_of_kept_modes};

use super::comparison::Comparison;
use super::input::LoadedSite;
use super::locate::format_diagnostic;
use super::print::warning_to_json;
use crate::frame::session::Session;
use crate::wait::change::report::ChangeReport;
use crate::wait::explain::RESPONSE_TIMEOUT;
use crate::wait::progress::{print_progress, print_warning};

/// Prints the warnings that the plan lacked, and adds them to `report`.
pub(super) async fn report_modes(
    session: &Session,
    site: &LoadedSite,
    comparison: &Comparison,
    report: &mut ChangeReport,
) {
    let plan = &comparison.plan;
    let mut files = plan.changes.iter().flat_map(|change| &change.effect.files);
    if !files.any(|file| file.action == Action::Add) {
        return;
    }

    let request = session.client.fetch_site_status(site.name());
    let Ok(Ok(status)) = tokio::time::timeout(RESPONSE_TIMEOUT, request).await else {
        let warning = "cannot check the modes of adopted files; run etcdctl plan";
        print_warning(session, warning);
        return;
    };

    let mut warnings = warn_of_kept_modes(&PlanInput {
        compiled: &site.compiled,
        stored: &comparison.stored,
        status: &status,
        secrets: &site.secrets,
        allowed_missing: &[],
    });
    warnings.retain(|warning| !plan.warnings.contains(warning));

    for warning in &warnings {
        print_progress(session, &format_diagnostic(warning));
    }
    report.add_json(
        "adoptionFindings",
        warnings.iter().map(warning_to_json).collect(),
    );
}
