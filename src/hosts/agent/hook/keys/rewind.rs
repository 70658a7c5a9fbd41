//! Reconstructs an earlier version of a hook's keys, so that a host that joins a halted rollout can
//! use the last good values. The result must match the digest that the rollout recorded for that
//! version.

use std::sync::Arc;

use tokio::time::timeout;

use oxetcd_base::api::Api;
use oxetcd_client::Client;
use oxetcd_fleet::history::HistoryQuery;
use oxetcd_fleet::rollout::View;
use oxetcd_rollout::host::release::TurnScope;
use oxetcd_template::watched::subject::Subject;
use oxetcd_template::watched::tree::Tree;
use oxetcd_template::watched::v3::{self, Warnings, to_index};

use super::listing;
use super::state::{KeyReadError, SETTLE_MAX, read_events, read_part, read_parts};

/// A way to find the values that the keys had at an earlier index.
#[derive(Clone, Copy)]
enum PastSource {
    /// The store's own history of v2 events or v3 revisions.
    Store,
    /// The store's history just before the next known write to the keys. Used when the wanted index
    /// is too old to read.
    ///
    /// For example, keys that were not written between indices 100 and 900 have the same values at
    /// 899 as at 100. A write could be missed, so `read_past` verifies the values by digest.
    RecentStore,
    /// The audit log that `etcdctl history` shows. A host that may only read the keys gets only the
    /// values that somebody has asked to record.
    History,
}

const PAST_SOURCES: [PastSource; 3] = [
    PastSource::Store,
    PastSource::RecentStore,
    PastSource::History,
];

/// Reads the watched keys as they were at the earlier version `wanted`. Returns `None` if that
/// version can no longer be reconstructed. Only the permanent keys of the result are reliable, unless
/// the version's digest covers all keys.
pub(crate) async fn read_past(
    client: &Arc<Client>,
    subjects: &[Subject],
    wanted: &View,
    scope: TurnScope,
) -> Option<Tree> {
    let present = read_parts(client, subjects, 0, &[], &mut Warnings::default())
        .await
        .ok()?;

    for source in PAST_SOURCES {
        let tree = rewind_parts(client, subjects, &present, source, wanted.index, scope).await;
        let identified = match scope {
            TurnScope::Releases => tree.without_expiring(),
            TurnScope::Everything => tree.clone(),
        };

        let is_wanted = |state: String| {
            wanted.has_values_of(&View {
                state,
                ..View::default()
            })
        };
        if is_wanted(identified.to_state()) || is_wanted(identified.to_exact_state()) {
            return Some(tree);
        }
    }
    None
}

/// Returns the permanent keys that each source gives for `index`. The caller must verify them, because a source may
/// have missed a write.
pub(crate) async fn list_past_candidates(
    client: &Arc<Client>,
    subjects: &[Subject],
    index: u64,
) -> Result<Vec<Tree>, Box<KeyReadError>> {
    let present = read_parts(client, subjects, 0, &[], &mut Warnings::default()).await?;

    let mut candidates = Vec::new();
    for source in PAST_SOURCES {
        candidates.push(
            rewind_parts(
                client,
                subjects,
                &present,
                source,
                index,
                TurnScope::Releases,
            )
            .await,
        );
    }
    Ok(candidates)
}

async fn rewind_parts(
    client: &Arc<Client>,
    subjects: &[Subject],
    present: &[Tree],
    source: PastSource,
    index: u64,
    scope: TurnScope,
) -> Tree {
    let mut parts = present.to_vec();
    for (part, subject) in parts.iter_mut().zip(subjects) {
        // If rewinding fails or times out, continue with `part` as it is, because its keys might not
        // have changed since `index`. The caller rejects wrong values.
        let _ = timeout(
            SETTLE_MAX,
            rewind(client, subject, part, source, index, scope),
        )
        .await;
        part.index = index;
    }
    Tree::join(parts)
}

async fn rewind(
    client: &Arc<Client>,
    subject: &Subject,
    tree: &mut Tree,
    source: PastSource,
    index: u64,
    scope: TurnScope,
) -> Option<()> {
    let index = match source {
        PastSource::Store => index,
        PastSource::RecentStore => find_first_write(client, subject, index).await? - 1,
        PastSource::History => return undo_history(client, subject, tree, index).await,
    };

    let warnings = &mut Warnings::default();
    if subject.api == Api::V3 {
        *tree = read_part(client, subject, index, None, warnings)
            .await
            .ok()?;
        return Some(());
    }

    let events = read_events(client, subject, index, tree.index).await?;
    for event in events.iter().rev().map(|change| &change.event) {
        // Restore only permanent values then. The removal of an expired key has no TTL of its own.
        let previous = event.prev_node.as_ref().unwrap_or(&event.node);
        let was_expiring = previous.expiration.is_some() || event.action == "expire";
        if scope == TurnScope::Releases && was_expiring {
            tree.assume(&event.node.key, None, warnings);
            continue;
        }

        let before = event
            .prev_node
            .as_ref()
            .and_then(|node| node.value.as_deref());
        // An event may have replaced bytes. Only the history of changes has the exact value.
        if before.is_some_and(|text| text.contains(char::REPLACEMENT_CHARACTER)) {
            return None;
        }
        tree.assume(&event.node.key, before.map(str::as_bytes), warnings);
    }
    Some(())
}

/// Returns the lowest modification index greater than `after` among the keys that currently exist.
async fn find_first_write(client: &Client, subject: &Subject, after: u64) -> Option<u64> {
    let mut indices = Vec::new();
    if subject.api == Api::V3 {
        let range = v3::read(client, subject, 0).await.ok()?;
        indices.extend(range.keys.iter().map(|key| to_index(key.mod_revision)));
    } else {
        let (found, _) = listing::read_tree(client, subject, 0).await.ok()?;
        let mut nodes = Vec::from_iter(found.node);
        while let Some(node) = nodes.pop() {
            indices.push(node.modified_index);
            nodes.extend(node.nodes);
        }
    }

    indices.into_iter().filter(|index| *index > after).min()
}

async fn undo_history(
    client: &Client,
    subject: &Subject,
    tree: &mut Tree,
    index: u64,
) -> Option<()> {
    let query = HistoryQuery {
        key: Some(subject.key.clone()),
        api: Some(subject.api),
        values: true,
        secrets: true,
        ..HistoryQuery::default()
    };
    let changes = client.fetch_history(&query).await.ok()?.changes;

    let later = changes.iter().take_while(|change| change.index > index);
    for diff in later.flat_map(|change| &change.keys) {
        let key = diff.key.to_text();
        if subject.has_key(&key) && !diff.is_restricted {
            tree.assume(&key, diff.before.as_deref(), &mut Warnings::default());
        }
    }
    Some(())
}
