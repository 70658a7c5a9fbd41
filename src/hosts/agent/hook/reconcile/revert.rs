//! Repeats `prepare` on a host that had begun a change when an apply reverted it.
//!
//! Such a host has run the `prepare` of the cancelled change, but has never passed with it. So its
//! state file still shows the restored text as prepared, although the other text may have replaced
//! what that one had installed.

use tokio::time::timeout;

use oxetcd_client::Client;
use oxetcd_fleet::history::HistoryQuery;
use oxetcd_fleet::rollout::{ChangeOutcome, Supersession};

use super::plan::StatePlan;
use super::storage::record::{RecordFile, RenderRecord};
use super::storage::registration::REQUEST_TIMEOUT;
use crate::hook::event::state::StateError;

/// Makes `prepare` due again if the hook's last edit has reverted a change that this host had prepared.
pub(super) async fn note_revert(
    client: &Client,
    plan: &StatePlan,
    file: &RecordFile,
    record: &mut RenderRecord,
) -> Result<(), StateError> {
    let (Some(command), Some(source)) = (plan.digest_prepare(), &plan.hook.source) else {
        return Ok(());
    };
    if !record.preparation.has_unfinished_successor(&command) {
        return Ok(());
    }

    // Start without a response too, because the hook must run during an outage of the cluster.
    let query = HistoryQuery {
        limit: Some(2),
        ..HistoryQuery::last_change_of(source.api, &source.key)
    };
    let Ok(Ok(page)) = timeout(REQUEST_TIMEOUT, client.fetch_history(&query)).await else {
        return Ok(());
    };
    let [last, previous] = page.changes.as_slice() else {
        return Ok(());
    };

    // The leader may not have processed the revert yet.
    let was_cancelled = matches!(
        previous.outcome,
        Some(
            ChangeOutcome::InProgress
                | ChangeOutcome::Superseded {
                    result: Supersession::Reverted,
                    ..
                }
        )
    );
    if !was_cancelled || last.undoes.is_some() {
        return Ok(());
    }

    record.preparation.forget_pass();
    file.save(record).map_err(StateError::Write)
}
