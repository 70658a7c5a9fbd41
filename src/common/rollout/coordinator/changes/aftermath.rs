//! Completes the hosts' results in the record of a change that has ended. The first failure decides
//! the outcome, but its host still rolls back, and the hosts without turns go on with the change.

use oxetcd_fleet::rollout::state::{ChangeRecord, FleetState};
use oxetcd_fleet::rollout::{HookResult, HookStage, Phase};

use super::hooks::FleetHooks;

pub(super) fn observe(state: &mut FleetState, fleet: FleetHooks<'_>) {
    for (&id, change) in &fleet.state.changes {
        for (position, result) in change.exceptions.iter().enumerate() {
            let newer = match result.phase {
                Some(Phase::RollingBack) => Some(follow_rollback(fleet, result)),
                Some(_) => None,
                None => follow_report(fleet, id, change, result),
            };

            if let Some(newer) = newer
                && newer != *result
            {
                state.changes[&id].exceptions[position] = newer;
            }
        }
    }
}

fn follow_rollback(fleet: FleetHooks<'_>, result: &HookResult) -> HookResult {
    let participant = fleet.state.participant(&result.host, &result.group);
    HookResult {
        phase: participant.map(|participant| participant.phase()),
        ..result.clone()
    }
}

/// Returns the result of a hook without turns, if its report shows a failure with the change `id`.
fn follow_report(
    fleet: FleetHooks<'_>,
    id: u64,
    change: &ChangeRecord,
    result: &HookResult,
) -> Option<HookResult> {
    let report = fleet.find(&result.group, &result.host).progress()?;
    let has_failed_with_change = |first_index: u64, index: u64| {
        let mut later = fleet.state.changes.range(id + 1..);
        index > change.since
            && later
                .find(|(_, later)| later.covers(&result.group))
                .is_none_or(|(_, next)| first_index <= next.since)
    };

    let mut result = result.clone();
    if result.stage.is_pending() {
        let failure = report.failure.as_ref()?;
        if failure.is_rolling_back || !has_failed_with_change(failure.first_index, failure.index) {
            return None;
        }
        result.stage = HookStage::Failed;
        result.reason = Some(failure.reason.clone());
    }

    if result.stage == HookStage::Failed
        && let Some(harmless) = report.harmless_failure
        && has_failed_with_change(harmless.index, harmless.index)
    {
        result.phase = Some(harmless.phase);
    }
    Some(result)
}
