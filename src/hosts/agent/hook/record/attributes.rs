//! Restores the modes and owners that other programs have changed.

use super::drift::list_written;
use super::good::FileSet;
use super::state_file::{Deviation, RenderRecord};
use crate::hook::output::{self, WriteError};
use crate::hook::plan::state::StatePlan;

/// Restores the configured `mode` and `owner` of output files after another program has changed
/// them.
///
/// Does not wait for a rollout turn. Wrong permissions may expose a secret, and must be corrected
/// even while the rollout is halted.
pub(crate) fn correct_attributes(
    plan: &StatePlan,
    record: &RenderRecord,
) -> Result<(), WriteError> {
    let mut result = Ok(());
    for file in &list_written(plan, record) {
        let Some(change) = record.drift.get(&file.dest) else {
            continue;
        };
        let keeps_content = match change.deviation {
            Deviation::Attributes => true,
            Deviation::Content(_) => plan.leaves_edits(),
            Deviation::Removed => false,
        };
        if change.is_restored || !keeps_content {
            continue;
        }

        // If the hook uses rollback, apply the configured `mode` and `owner` only if the file's
        // last good copy has them too. Otherwise, this could reapply a setting that was rolled
        // back.
        if !plan.rolls_back || !FileSet::has_other_attributes(plan, file) {
            result = result.and(output::correct_attributes(
                &file.dest, file.mode, file.owner,
            ));
        }
    }
    result
}
