//! Names the files and lines of a site that a failed change points to.

use std::collections::BTreeSet;

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::rollout::HookStage;
use oxetcd_site::plan::Plan;
use oxetcd_site::{Compiled, HostFailure};

use super::locate::format_diagnostic;
use crate::failures::read_failures;
use crate::rollout::AwaitedHooks;
use crate::session::Session;

/// Returns the lines to append to the error of change `id`, or `None` if the cluster does not respond.
pub(super) async fn locate(
    session: &Session,
    compiled: &Compiled,
    plan: &Plan,
    hooks: &AwaitedHooks,
    id: u64,
) -> Option<String> {
    let results = hooks.fetch_results(session, id).await.ok()?;
    let overview = session.client.fetch_rollouts().await.ok()?;
    let mut located = BTreeSet::new();
    let mut text = String::new();

    for result in &results {
        let Some((_, Some(service))) = layout::parse_key(&result.group.key) else {
            continue;
        };
        let has_failed = matches!(
            result.stage,
            HookStage::Failed | HookStage::RollingBack | HookStage::Unable
        );
        if !has_failed || !located.insert(service) {
            continue;
        }

        let reason = result.reason.as_deref().unwrap_or_default();
        let halt = overview
            .rollouts
            .iter()
            .filter(|rollout| rollout.group == result.group)
            .flat_map(|rollout| rollout.halt.iter().chain(&rollout.ended_halt))
            .find(|halt| halt.host == result.host && halt.reason == reason);

        let mut step = halt.and_then(|halt| halt.step.clone());
        let mut output = halt.and_then(|halt| halt.output.clone());

        // A failure on a new host may halt nothing, so ask for the host's own report.
        if output.is_none() {
            let reports = read_failures(session, &result.host)
                .await
                .unwrap_or_default();
            let report = reports
                .into_iter()
                .find(|report| report.hook == service && report.reason == reason);
            if let Some(report) = report {
                step.get_or_insert(report.step);
                output = report.output;
            }
        }

        let diffs: Vec<(&str, &str)> = plan
            .list_changes_on(&result.host)
            .into_iter()
            .flat_map(|change| &change.effect.files)
            .filter_map(|file| file.path.to_str().zip(file.diff.as_deref()))
            .collect();

        // Without a halt or a report, rely on the reason, which usually begins with the step.
        let failure = HostFailure {
            host: &result.host,
            step: step
                .as_deref()
                .or_else(|| reason.split(':').next())
                .unwrap_or_default(),
            reason,
            output: output.as_deref().unwrap_or_default(),
            diffs: &diffs,
        };
        for diagnostic in compiled.locate_failure(service, &failure) {
            text.push('\n');
            text.push_str(&format_diagnostic(&diagnostic));
        }
    }
    Some(text)
}
