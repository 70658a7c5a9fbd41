//! Describes the suspected causes of a failed rollout, with details from the change history.

use std::time::Duration;

use tokio::time::timeout;

use oxetcd_base::api::Api;
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_fleet::rollout::{ListedHalt, ListedRollout, Suspect};
use oxetcd_fleet::site_names::{name_keys, split_commit};
use oxetcd_system::host::client_name;

use crate::frame::session::Session;
use crate::frame::site_names::{abbreviate_commit, find_site};
use crate::frame::terminal::diff::to_safe_line;

/// The timeout for looking up the change that may have caused a failure. On a timeout, the failure
/// message omits the details of that change.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of keys listed in the summary of a change.
const KEYS_MAX: usize = 5;

/// Formats one line that lists the suspected causes of a failure. Returns `None` for an empty list.
pub(crate) fn name_suspects(suspects: &[Suspect]) -> Option<String> {
    let title = match suspects.len() {
        0 => return None,
        1 => "suspect",
        _ => "suspects",
    };

    let names = suspects.iter().map(|suspect| match suspect {
        Suspect::Change { id } => format!("change {id}"),
        Suspect::UntrackedKey { key } => format!("an unrecorded write at or below {key}"),
        Suspect::HookFile { host } => format!("the hook file or a template on {host}"),
    });
    let line = format!("{title}: {}", Vec::from_iter(names).join(", "));
    Some(to_safe_line(line.as_bytes()))
}

/// Lists the suspected causes of a failure, followed by a summary of the latest suspected change.
pub(super) async fn describe_suspects(session: &Session, suspects: &[Suspect]) -> Vec<String> {
    let mut lines = Vec::from_iter(name_suspects(suspects));

    let ids = suspects.iter().filter_map(|suspect| match suspect {
        Suspect::Change { id } => Some(*id),
        Suspect::UntrackedKey { .. } | Suspect::HookFile { .. } => None,
    });
    if let Some(id) = ids.max()
        && let Some(change) = read_change(session, id).await
    {
        lines.extend(describe_change(&change));
    }
    lines
}

/// Describes the changes that may have caused a halt. If the halt does not
/// list them, so this searches the history.
pub(super) async fn describe_origin(
    session: &Session,
    rollout: &ListedRollout,
    halt: &ListedHalt,
) -> Vec<String> {
    if let Some(suspects) = &halt.suspects {
        return describe_suspects(session, suspects).await;
    }

    let search = find_change(session, rollout.group.api, &rollout.keys, halt.index);
    let Ok(Some(change)) = timeout(HISTORY_TIMEOUT, search).await else {
        return Vec::new();
    };

    let has_passed_with_change = rollout
        .hosts
        .iter()
        .any(|host| host.name == halt.host && host.applied_index >= Some(change.index));
    if has_passed_with_change {
        return vec![format!(
            "{} had applied all recorded changes, so the cause is an unrecorded write below {} or an edit of the hook file",
            halt.host,
            rollout.keys.join(" or ")
        )];
    }
    describe_change(&change)
}

/// Returns the last recorded change to `keys` or their descendants, up to `index`. Returns `None`
/// if there is no such change, if the history may lack a newer one, or if a request fails.
pub(super) async fn find_change(
    session: &Session,
    api: Api,
    keys: &[String],
    index: u64,
) -> Option<HistoryEntry> {
    let mut changes = Vec::new();
    for key in keys {
        let query = HistoryQuery {
            key: Some(key.clone()),
            api: Some(api),
            max_index: Some(index),
            limit: Some(1),
            ..HistoryQuery::default()
        };
        let page = session.client.fetch_history(&query).await.ok()?;
        if page.may_omit_newer {
            return None;
        }
        changes.extend(page.changes);
    }
    changes.into_iter().max_by_key(|change| change.id)
}

/// Reads the change `id` from the history, without the keys' values. Returns `None` if the caller
/// may not read the change, or the request fails.
pub(crate) async fn read_change(session: &Session, id: u64) -> Option<HistoryEntry> {
    let query = HistoryQuery {
        id: Some(id),
        ..HistoryQuery::default()
    };
    let response = timeout(HISTORY_TIMEOUT, session.client.fetch_history(&query)).await;
    response.ok()?.ok()?.changes.pop()
}

fn describe_change(change: &HistoryEntry) -> Vec<String> {
    let keys = change.keys.iter().take(KEYS_MAX);
    let mut keys = Vec::from_iter(keys.map(|diff| to_safe_line(&diff.key)));
    if change.key_count > keys.len() {
        keys.push(format!("{} more", change.key_count - keys.len()));
    }

    let time = change.time.replace('T', " ");
    let mut summary = format!(
        "last recorded change: {} at {time} by {}",
        keys.join(", "),
        change.by
    );
    let (message, commit) = split_commit(change);
    if let Some(commit) = commit {
        summary += &format!(" ({})", abbreviate_commit(commit));
    }
    if let Some(subject) = message.lines().next() {
        client_name::note_user_text(subject);
        summary += &format!(": {subject}");
    }
    if let Some(site) = find_site(change) {
        summary = name_keys(&site, &summary);
    }

    let advice = format!("to see that change: etcdctl history --show {}", change.id);
    vec![summary, advice]
}
