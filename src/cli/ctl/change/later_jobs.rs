//! Tells whether another job may have disturbed a job that has no change of its own to follow.
//!
//! Such a job waits for the present keys, and no other job queues behind it. If the next job fails
//! and is undone meanwhile, that wait fails too, although the file is in force again.

use std::collections::BTreeSet;

use tokio::time::sleep;

use oxetcd_client::RecordError;
use oxetcd_fleet::history::HistoryQuery;
use oxetcd_fleet::rollout::{AutomaticUndo, ChangeOutcome, ChangeQueueQuery, OpenState};

use super::queue::fetch_queue;
use super::whole_file::AppliedFile;
use crate::rollout::{POLL_INTERVAL, WaitDeadline};

/// The IDs of the other jobs' changes for which the wait was already repeated.
#[derive(Default)]
pub(super) struct LaterJobs(BTreeSet<u64>);

impl LaterJobs {
    /// Waits until no other job is at work on the hooks of `file`. Returns whether a failed wait
    /// should be repeated, because such a job has run since the last call.
    pub(super) async fn wait(
        &mut self,
        file: &AppliedFile<'_>,
        deadline: &mut WaitDeadline,
    ) -> Result<bool, RecordError> {
        let known = self.0.len();
        let query = ChangeQueueQuery {
            api: file.wanted.api,
            keys: file.wanted.prefixes.clone(),
            job: None,
        };
        deadline.note_progress();

        while !deadline.remaining().is_zero() {
            let mut open = fetch_queue(file.session, file.wanted, &query).await?.ahead;
            open.retain(|change| {
                !change.is_write && matches!(change.state, OpenState::Running | OpenState::Waiting)
            });
            if open.is_empty() {
                self.0.extend(list_undone(file).await?);
                return Ok(self.0.len() > known);
            }

            self.0.extend(open.iter().map(|change| change.id));
            if open.iter().any(|change| change.state == OpenState::Running) {
                deadline.note_progress();
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(false)
    }
}

/// Lists the recent changes that were written after `file`, and that the cluster has undone.
async fn list_undone(file: &AppliedFile<'_>) -> Result<Vec<u64>, RecordError> {
    let query = HistoryQuery {
        api: Some(file.wanted.api),
        ..HistoryQuery::default()
    };
    let mut changes = file.session.client.fetch_history(&query).await?.changes;

    changes.retain(|change| {
        let is_undone = matches!(
            change.outcome,
            Some(ChangeOutcome::Failed {
                undo: AutomaticUndo::Done,
                ..
            })
        );
        is_undone && change.index > file.index
    });
    Ok(changes.iter().map(|change| change.id).collect())
}
