//! Makes up for the answers that older members and hosts cannot give to a waiting command.

use std::collections::BTreeSet;

use oxetcd_client::RecordError;
use oxetcd_fleet::history::WantedKeys;
use oxetcd_fleet::rollout::{
    AutomaticUndo, ChangeOutcome, ChangeQueue, ListedRollout, OpenChange, OpenState, ProgressQuery,
    RolloutQuery,
};
use oxetcd_rollout::verdict::AwaitedKeys;

use super::suspects::find_change;
use crate::session::Session;

/// Lowers each awaited index to that of the last recorded change, if a host answers no probe and
/// its digest is hidden. Only its index then shows its progress, and it may never reach a later one.
pub(super) async fn backdate_versions(session: &Session, keys: &mut AwaitedKeys) {
    if !keys
        .list_hosts()
        .any(|(_, host)| host.lacks_rule && host.state.is_empty())
    {
        return;
    }

    for (scope, version) in &mut keys.versions {
        // An incomplete entry may not be the last change of these keys.
        if let Some(change) = find_change(session, scope.api, &scope.keys, version.index).await
            && !change.is_partial
        {
            version.index = change.index;
        }
    }
}

/// Estimates the queue of changes at a member of release 0.4.0, which cannot list that queue.
///
/// The estimate has the open changes below the file's prefixes, and the last change of each rollout
/// that watches those prefixes.
pub(super) async fn estimate_queue(
    session: &Session,
    wanted: &WantedKeys,
) -> Result<ChangeQueue, RecordError> {
    let api = &wanted.api;
    let prefixes = wanted.list_roots();
    let query = RolloutQuery {
        prefixes: prefixes.iter().map(|key| (*api, key.clone())).collect(),
        probe: Vec::new(),
    };
    let mut rollouts = session.client.query_rollouts(&query).await?.rollouts;
    rollouts.retain(|rollout| {
        rollout.group.api == *api && prefixes.iter().any(|prefix| rollout.overlaps(prefix))
    });

    let query = ProgressQuery {
        change: None,
        api: *api,
        prefixes: prefixes.clone(),
    };
    let progress = session.client.fetch_progress(&query).await?;

    let mut ids = BTreeSet::from_iter(progress.in_progress);
    for change in rollouts
        .iter()
        .filter_map(|rollout| rollout.last_change.as_ref())
    {
        // An undone change is a rollout's last one only until the leader has processed the undo.
        if matches!(
            change.outcome,
            ChangeOutcome::InProgress
                | ChangeOutcome::Failed {
                    undo: AutomaticUndo::Done,
                    ..
                }
        ) {
            ids.insert(change.id);
        }
    }

    let pending = progress.hooks.iter().filter(|hook| hook.stage.is_pending());
    let pending = pending.count();
    let to_change = |id| OpenChange {
        id,
        state: rate(&rollouts),
        pending,
        ..OpenChange::default()
    };
    Ok(ChangeQueue {
        ahead: ids.into_iter().map(to_change).collect(),
        ..ChangeQueue::default()
    })
}

fn rate(rollouts: &[ListedRollout]) -> OpenState {
    let mut blockers = rollouts
        .iter()
        .flat_map(|rollout| &rollout.hosts)
        .filter_map(|host| host.blocker.as_ref());

    if rollouts.iter().any(|rollout| rollout.paused_at.is_some()) {
        OpenState::Paused
    } else if blockers.any(|blocker| blocker.is_stuck) {
        OpenState::Stuck
    } else {
        OpenState::Waiting
    }
}
