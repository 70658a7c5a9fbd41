//! Recognizes an automatic undo in the history. Like a rollback, such an undo removes the files
//! that the failed change has created, even in a hook without `prune`, and restores those that it
//! has displaced.

use super::plan::StatePlan;
use crate::api::Api;
use crate::client::{Client, HistoryError};
use crate::fleet::history::{HistoryEntry, HistoryQuery};
use crate::fleet::rollout::{AutomaticUndo, ChangeOutcome};

/// Fetches the last recorded change at or below `key`.
pub(in crate::agent::hook) async fn fetch_last_change(
    client: &Client,
    api: Api,
    key: &str,
) -> Result<Option<HistoryEntry>, HistoryError> {
    let query = HistoryQuery {
        api: Some(api),
        key: Some(key.to_owned()),
        limit: Some(1),
        ..HistoryQuery::default()
    };
    Ok(Box::pin(client.fetch_history(&query)).await?.changes.pop())
}

/// Returns the index from which created files belong to the failed change that `undo` reverts.
///
/// Returns `None` if `undo` is no automatic undo, or if the keys at `index` do not include it.
pub(in crate::agent::hook) async fn find_undone_since(
    client: &Client,
    undo: &HistoryEntry,
    index: u64,
) -> Result<Option<u64>, HistoryError> {
    let Some(id) = undo.undoes else {
        return Ok(None);
    };

    // A record has only the index at which its change ends, so read its predecessor too.
    let query = HistoryQuery {
        api: undo.api,
        before: Some(id + 1),
        limit: Some(2),
        ..HistoryQuery::default()
    };
    let changes = Box::pin(client.fetch_history(&query)).await?.changes;
    let Some(failed) = changes.first() else {
        return Ok(None);
    };

    let is_automatic = matches!(
        failed.outcome,
        Some(ChangeOutcome::Failed {
            undo: AutomaticUndo::Done,
            ..
        })
    );
    if failed.id != id || !is_automatic || index <= failed.index {
        return Ok(None);
    }
    Ok(Some(changes.get(1).map_or(0, |earlier| earlier.index) + 1))
}

/// Calls [`find_undone_since`] for the last change of a running hook's keys or definition.
pub(super) async fn find_in_keys(
    client: &Client,
    plan: &StatePlan,
    index: u64,
) -> Result<Option<u64>, HistoryError> {
    let mut changes = Vec::new();
    for subject in plan.watched_subjects() {
        changes.extend(fetch_last_change(client, subject.api, &subject.key).await?);
    }

    match changes.iter().max_by_key(|change| change.id) {
        Some(last) => find_undone_since(client, last, index).await,
        None => Ok(None),
    }
}
