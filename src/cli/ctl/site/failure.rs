//! Names the files and lines of a site that a failed change points to.

use std::collections::BTreeSet;

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::migrate::read_cause;
use oxetcd_fleet::rollout::{HookResult, HookStage};
use oxetcd_site::plan::Plan;
use oxetcd_site::{Compiled, HostFailure};

use super::locate::format_diagnostic;
use crate::frame::session::Session;
use crate::wait::failures::read_failures;
use crate::wait::follow::AwaitedHooks;

/// Returns the lines to append to the error of change `id`, or `None` if the cluster does not respond.
pub(super) async fn locate(
    session: &Session,
    compiled: &Compiled,
    plan: &Plan,
    hooks: &AwaitedHooks,
    id: u64,
) -> Option<String> {
    let mut results = hooks.fetch_results(session, Some(id)).await.ok()?.hooks;
    let overview = session.client.fetch_rollouts().await.ok()?;
    let find_halt = |result: &HookResult| {
        let reason = result.reason.as_deref().unwrap_or_default();
        overview
            .rollouts
            .iter()
            .filter(|rollout| rollout.group == result.group)
            .flat_map(|rollout| rollout.halt.iter().chain(&rollout.ended_halt))
            .find(|halt| halt.host == result.host && halt.reason == reason)
    };

    // Prefer the host that has halted the rollout, because another one may have been broken before.
    results.sort_by_key(|result| find_halt(result).is_none());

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
        let halt = find_halt(result);

        // The reason may go on with the failure of the rollback.
        let reports = read_failures(session, &result.host)
            .await
            .unwrap_or_default();
        let report = reports
            .into_iter()
            .find(|report| report.hook == service && reason.starts_with(&report.reason));

        let mut step = halt.and_then(|halt| halt.step.clone());
        let mut output = halt.and_then(|halt| halt.output.clone());
        let mut cause = None;
        if let Some(report) = report {
            step.get_or_insert(report.step);
            output = output.or(report.output);
            cause = report.cause;
        }

        let diffs: Vec<(&str, &str)> = plan
            .list_changes_on(&result.host)
            .into_iter()
            .flat_map(|change| &change.effect.files)
            .filter(|file| !file.is_template_diff)
            .filter_map(|file| file.path.to_str().zip(file.diff.as_deref()))
            .collect();

        let output = output.unwrap_or_default();
        let cause = cause.unwrap_or_else(|| read_cause(&step.unwrap_or_default(), reason));
        let failure = HostFailure {
            host: &result.host,
            cause,
            reason,
            output: &output,
            diffs: &diffs,
        };
        for diagnostic in compiled.locate_failure(service, &failure) {
            text.push('\n');
            text.push_str(&format_diagnostic(&diagnostic));
        }
    }
    Some(text)
}
