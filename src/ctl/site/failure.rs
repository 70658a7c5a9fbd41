//! Names the files and lines of a site that a failed change points to.

use std::collections::BTreeSet;

use super::locate::format_diagnostic;
use crate::ctl::rollout::AwaitedHooks;
use crate::ctl::session::Session;
use crate::fleet::rollout::HookStage;
use crate::fleet::site::layout;
use crate::site::{Compiled, HostFailure};

/// Returns the lines to append to the error of change `id`, or `None` if the cluster does not respond.
pub(super) async fn locate(
    session: &Session,
    compiled: &Compiled,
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

        // A failure that has halted nothing has only its reason, which begins with the step.
        let step = halt.and_then(|halt| halt.step.as_deref());
        let failure = HostFailure {
            host: &result.host,
            step: step
                .or_else(|| reason.split(':').next())
                .unwrap_or_default(),
            reason,
            output: halt
                .and_then(|halt| halt.output.as_deref())
                .unwrap_or_default(),
        };
        for diagnostic in compiled.locate_failure(service, &failure) {
            text.push('\n');
            text.push_str(&format_diagnostic(&diagnostic));
        }
    }
    Some(text)
}
