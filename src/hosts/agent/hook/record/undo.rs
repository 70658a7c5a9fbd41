//! Recognizes an undo in the history. Like a rollback, an automatic undo removes the files that the
//! failed change has created, even in a hook without `prune`, and restores those that it has
//! displaced. A manual undo only restores.

use oxetcd_base::access::site_layout as layout;
use oxetcd_base::api::Api;
use oxetcd_client::{Client, HistoryError, RecordError};
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_fleet::rollout::order::{OrderQuery, RetirementQuery};
use oxetcd_fleet::rollout::{AutomaticUndo, ChangeOutcome, KeyScope};

use super::state_file::RenderRecord;
use crate::hook::plan::state::StatePlan;

/// A change that has taken an earlier change back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Undo {
    /// The index from which created and displaced files belong to the undone change.
    pub(crate) since: u64,
    pub(crate) is_automatic: bool,
}

/// Fetches the last recorded change at or below `key`.
pub(in crate::hook) async fn fetch_last_change(
    client: &Client,
    api: Api,
    key: &str,
) -> Result<Option<HistoryEntry>, HistoryError> {
    let query = HistoryQuery::last_change_of(api, key);
    Ok(Box::pin(client.fetch_history(&query)).await?.changes.pop())
}

/// Returns `None` if the change `undo` is no undo, or if the keys at `index` do not include it.
pub(in crate::hook) async fn find_undo(
    client: &Client,
    undo: &HistoryEntry,
    index: u64,
) -> Result<Option<Undo>, HistoryError> {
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
    let Some(undone) = changes.first() else {
        return Ok(None);
    };

    let is_automatic = matches!(
        undone.outcome,
        Some(ChangeOutcome::Failed {
            undo: AutomaticUndo::Done,
            ..
        })
    );
    if undone.id != id || index <= undone.index {
        return Ok(None);
    }
    Ok(Some(Undo {
        since: changes.get(1).map_or(0, |earlier| earlier.index) + 1,
        is_automatic,
    }))
}

/// Returns what [`find_undo`] would for the change that has taken a site's service from
/// this host. A member decides, because the host may no longer read the service's history.
pub(in crate::hook) async fn find_undo_in_site(
    client: &Client,
    site: &str,
    service: &str,
) -> Result<Option<Undo>, RecordError> {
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
    let clearance = Box::pin(client.fetch_clearance(&query)).await?;

    let since = clearance.undone_since.or(clearance.manually_undone_since);
    Ok(since.map(|since| Undo {
        since,
        is_automatic: clearance.undone_since.is_some(),
    }))
}

/// Returns the undo that has last changed a running hook, if the cluster confirms one.
pub(crate) async fn find_for_hook(client: &Client, plan: &StatePlan, index: u64) -> Option<Undo> {
    // The undo of an adoption brings a hand-written hook back without touching its keys.
    if !plan.is_service()
        && let Some(passed) = RenderRecord::peek(&plan.state).hook
        && passed.target.is_some()
        && let Some((site, service)) = layout::parse_hook_key(&passed.key)
    {
        return find_undo_in_site(client, site, service).await.ok()?;
    }

    let last = fetch_last_of_hook(client, plan).await.ok()??;
    let undo = find_undo(client, &last, index).await.ok()?;

    // The history lacks the edits of a hook file. A path that leaves such a hook after it has
    // applied a manual undo is no part of that undo.
    let is_local_edit =
        plan.hook.source.is_none() && last.index <= RenderRecord::peek(&plan.state).index;
    undo.filter(|undo| undo.is_automatic || !is_local_edit)
}

/// Returns the undo that the keys at `index` add to those at `passed`, unless it restores a change
/// by taking back that change's undo.
pub(crate) async fn find_reversal(
    client: &Client,
    plan: &StatePlan,
    passed: u64,
    index: u64,
) -> Result<Option<Undo>, HistoryError> {
    let last = fetch_last_of_hook(client, plan).await?;
    let Some(last) = last.filter(|last| last.index > passed) else {
        return Ok(None);
    };

    let mut is_reversal = false;
    let mut undone = last.undoes;
    while let Some(id) = undone {
        is_reversal = !is_reversal;
        let query = HistoryQuery {
            api: last.api,
            before: Some(id + 1),
            limit: Some(1),
            ..HistoryQuery::default()
        };
        let change = Box::pin(client.fetch_history(&query)).await?.changes.pop();
        undone = change
            .filter(|change| change.id == id)
            .and_then(|change| change.undoes);
    }

    if !is_reversal {
        return Ok(None);
    }
    find_undo(client, &last, index).await
}

/// Fetches the last recorded change of a running hook's keys or definition.
pub(crate) async fn fetch_last_of_hook(
    client: &Client,
    plan: &StatePlan,
) -> Result<Option<HistoryEntry>, HistoryError> {
    let mut changes = Vec::new();
    for subject in plan.watched_subjects() {
        changes.extend(fetch_last_change(client, subject.api, &subject.key).await?);
    }

    Ok(changes.into_iter().max_by_key(|change| change.id))
}
