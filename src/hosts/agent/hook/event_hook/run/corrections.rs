//! Lets a correction end the retries of a key's earlier changes.
//!
//! A plain write may be the next item of a program, so it waits for those retries, and nothing is lost.
//! A *correction* is a whole change or a repeated value. Somebody may be waiting for either.

use std::sync::Arc;
use std::time::Instant;

use oxetcd_base::api::Api;
use oxetcd_client::Client;
use oxetcd_client::watch::Change;
use oxetcd_fleet::rollout::{KeyScope, WholeChangeQuery};

use super::Run;
use crate::hook::plan::OnFailure;
use crate::hook::process::environment::repeats_value;

impl Run {
    /// Starts to find out which of the changes behind a failing one are corrections.
    pub(super) fn seek_corrections(&mut self) {
        if self.plan.on_failure != OnFailure::Keep || !self.corrections.is_empty() {
            return;
        }

        let changes = self.queue.take_held_up();
        if !changes.is_empty() {
            let client = Arc::clone(&self.client);
            let api = self.plan.subject.api;
            self.corrections
                .spawn(select_corrections(client, api, changes));
        }
    }

    pub(super) fn apply_corrections(&mut self, corrections: &[Arc<Change>]) {
        for change in corrections {
            let node = &change.event.node;
            self.queue
                .end_retries(&node.key, node.modified_index, Instant::now());
        }
    }
}

async fn select_corrections(
    client: Arc<Client>,
    api: Api,
    changes: Vec<Arc<Change>>,
) -> Vec<Arc<Change>> {
    let mut corrections = Vec::new();
    for change in changes {
        if repeats_value(&change) || is_whole(&client, api, &change).await {
            corrections.push(change);
        }
    }
    corrections
}

/// Asks the cluster's history about `change`. After an error, the change merely waits like a plain write.
async fn is_whole(client: &Client, api: Api, change: &Change) -> bool {
    let node = &change.event.node;
    let query = WholeChangeQuery {
        scope: KeyScope::of_key(api, &node.key),
        after: node.modified_index.saturating_sub(1),
        until: node.modified_index,
    };
    client.is_at_oxetcd()
        && Box::pin(client.has_whole_change(&query))
            .await
            .unwrap_or(false)
}
