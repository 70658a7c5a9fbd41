//! Repeats `prepare` on a host that had begun a change when an apply reverted it.
//!
//! Such a host has begun the `prepare` of the cancelled change, but has never passed with it. So its
//! state file still shows the restored text as prepared, although the other text may have replaced
//! what that one had installed.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use oxetcd_client::{Client, Fault, HistoryError};
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_fleet::rollout::{ChangeOutcome, Supersession};

use crate::hook::plan::state::StatePlan;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::registration::REQUEST_TIMEOUT;
use crate::hook::record::state_file::{RecordFile, RenderRecord};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Makes `prepare` due again if the hook's last edit has reverted a change that this host had prepared.
pub(super) async fn note_revert(
    client: &Client,
    plan: &StatePlan,
    stage: &watch::Receiver<Stage>,
    file: &RecordFile,
    record: &mut RenderRecord,
) {
    let (Some(command), Some(source)) = (plan.digest_prepare(), &plan.hook.source) else {
        return;
    };
    if !record.preparation.has_unfinished_successor(&command) {
        return;
    }

    let query = HistoryQuery {
        limit: Some(2),
        ..HistoryQuery::last_change_of(source.api, &source.key)
    };

    // Wait for the history, or the hook could report a success without having run `prepare`.
    while *stage.borrow() == Stage::Running {
        let edits = match timeout(REQUEST_TIMEOUT, client.fetch_history(&query)).await {
            Ok(Ok(page)) => page.changes,
            Ok(Err(HistoryError::Refused(_))) => Vec::new(),
            Ok(Err(HistoryError::Request(error))) if error.fault() == Fault::Refused => Vec::new(),
            Ok(Err(_)) | Err(_) => {
                sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        record.preparation.note_end(ends_with_revert(&edits));

        // A full disk must not keep the hook from starting. The next start would only ask again.
        let _ = file.save(record);
        return;
    }
}

/// Returns whether the last of a hook's `edits`, which are newest first, has cancelled the one before it.
fn ends_with_revert(edits: &[HistoryEntry]) -> bool {
    let [last, previous] = edits else {
        return false;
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
    was_cancelled && last.undoes.is_none()
}
