//! Recognizes an automatic undo in the history. Like a rollback, such an undo removes the files
//! that the failed change has created, even in a hook without `prune`, and restores those that it
//! has displaced.

use super::plan::StatePlan;
use super::storage::record::RenderRecord;
use crate::api::Api;
use crate::client::{Client, HistoryError, RecordError};
use crate::fleet::history::{HistoryEntry, HistoryQuery};
use crate::fleet::rollout::order::{OrderQuery, RetirementQuery};
use crate::fleet::rollout::{AutomaticUndo, ChangeOutcome, KeyScope};
use crate::fleet::site::layout;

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

/// Returns what [`find_undone_since`] would for the change that has taken a site's service from
/// this host. A member decides, because the host may no longer read the service's history.
pub(in crate::agent::hook) async fn find_undone_in_site(
    client: &Client,
    site: &str,
    service: &str,
) -> Result<Option<u64>, RecordError> {
    let query = OrderQuery {
        hook: service.to_owned(),
        scope: KeyScope {
            api: Api::V2,
            keys: vec![layout::service_prefix(site, service)],
            recursive: false,
        },
        has_removals: true,
        retirement: Some(RetirementQuery::default()),
        ..OrderQuery::default()
    };
    Ok(Box::pin(client.fetch_clearance(&query)).await?.undone_since)
}

/// Returns the index from which a running hook's changes are undone, if the cluster confirms one.
pub(super) async fn find_for_hook(client: &Client, plan: &StatePlan, index: u64) -> Option<u64> {
    // The undo of an adoption brings a hand-written hook back without touching its keys.
    if plan.hook.site.is_none()
        && let Some(passed) = RenderRecord::peek(&plan.state).hook
        && passed.target.is_some()
        && let Some((site, service)) = layout::parse_hook_key(&passed.key)
    {
        return find_undone_in_site(client, site, service).await.ok()?;
    }
    find_in_keys(client, plan, index).await.ok()?
}

/// Calls [`find_undone_since`] for the last change of a running hook's keys or definition.
async fn find_in_keys(
    client: &Client,
    plan: &StatePlan,
    index: u64,
) -> Result<Option<u64>, HistoryError> {
    match fetch_last_of_hook(client, plan).await? {
        Some(last) => find_undone_since(client, &last, index).await,
        None => Ok(None),
    }
}

/// Fetches the last recorded change of a running hook's keys or definition.
pub(super) async fn fetch_last_of_hook(
    client: &Client,
    plan: &StatePlan,
) -> Result<Option<HistoryEntry>, HistoryError> {
    let mut changes = Vec::new();
    for subject in plan.watched_subjects() {
        changes.extend(fetch_last_change(client, subject.api, &subject.key).await?);
    }

    Ok(changes.into_iter().max_by_key(|change| change.id))
}
