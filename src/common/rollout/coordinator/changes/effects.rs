//! Adds what the hosts report about a change to the results of hand-written hooks: whether it has
//! altered a file, which unit has not got it, and whether a failure was rolled back.
//!
//! These facts decide no outcome, so they are in no record. Each query takes them from the reports.

use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::{ChangeOutcome, ChangeProgress, HookResult, HookStage, Phase};

use super::hooks::{FleetHooks, KnownHook};

pub(super) fn add_effects(
    fleet: FleetHooks<'_>,
    history: &dyn ChangeHistory,
    change: &KeyChange,
    progress: &mut ChangeProgress,
) {
    let has_failed = matches!(progress.outcome, Some(ChangeOutcome::Failed { .. }));
    let has_succeeded = progress.outcome == Some(ChangeOutcome::Succeeded);

    for result in &mut progress.hooks {
        let (group, host) = (result.group.clone(), result.host.clone());
        let hook = fleet.find(&group, &host);

        // The record has the stages at the first failure, but hosts without turns go on after that.
        if has_failed && result.phase.is_none() && result.stage.is_pending() {
            let scope = hook.scope();
            let mut later = history.list_changes(change.id);
            if !later.any(|other| other.is_watched_by(&scope)) {
                *result = hook.rate(change.since);
                progress.awaits_effects |= is_under_way(result);
            }
        }
        result.phase = hook.find_phase(result, change.since);

        if result.stage != HookStage::Applied || group.to_site().is_some() {
            continue;
        }
        let Some(report) = hook.progress() else {
            continue;
        };
        let Some(acted_at) = report.acted_at else {
            continue;
        };

        // The steps of a turn can overtake the host's report.
        if report.applied <= change.since {
            progress.awaits_effects |= has_succeeded && !hook.is_silent();
            continue;
        }
        if acted_at <= change.since {
            result.changed = Some(false);
            continue;
        }

        // A report has only the last action, which may have been for a later change.
        let scope = hook.scope();
        let mut later = history.list_changes(change.id);
        if later.any(|other| other.since < acted_at && other.is_watched_by(&scope)) {
            continue;
        }

        result.changed = Some(true);
        match &report.down_unit {
            Some(unit) if unit.has_crashed => {
                result.stage = HookStage::Failed;
                result.reason = Some(format!("{} has crashed", unit.name));
                progress.crashed_on.insert(host.clone());
            }
            Some(unit) => result.reason = Some(format!("{} is stopped", unit.name)),
            None => {}
        }
    }
}

/// Returns whether a hook without turns is applying a change, or has nothing that keeps it from beginning.
fn is_under_way(result: &HookResult) -> bool {
    let is_blocked = result.stage == HookStage::Waiting && result.reason.is_some();
    result.phase.is_none() && result.stage.is_pending() && !is_blocked
}

impl KnownHook<'_> {
    /// Returns the phase of `result`, which is about the change after `since`. A hook without
    /// `rollout` has one only if its failure has left the earlier files in place.
    pub fn find_phase(&self, result: &HookResult, since: u64) -> Option<Phase> {
        let has_failed = matches!(result.stage, HookStage::Failed | HookStage::RollingBack);
        if result.phase.is_some() || !has_failed {
            return result.phase;
        }

        let failure = self.progress()?.harmless_failure?;
        (failure.index > since).then_some(failure.phase)
    }
}
