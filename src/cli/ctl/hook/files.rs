//! The part of `etcdctl hook status NAME` that lists the hook's files, each with the change that last wrote it.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use oxetcd_agent::hook::status::HookStatus;
use oxetcd_agent::hook::{FileWrite, list_files};
use oxetcd_fleet::history::{HistoryEntry, HistoryQuery};
use oxetcd_fleet::rollout::progress::HookProgress;

use crate::frame::session::{self, Session};
use crate::frame::terminal::table;
use crate::{Exit, GlobalOptions};

/// The longest wait for the history, without which the files are listed with their indices only.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);

const PAGE_LENGTH: usize = 200;

/// Returns the table of the files of the hook `name`, which is empty if it has none, and their JSON.
pub(super) fn describe(
    global: &GlobalOptions,
    directory: &Path,
    name: &str,
    hook: &HookStatus,
) -> (String, Value) {
    let files = match list_files(directory, name) {
        Ok(files) if files.is_empty() => return (String::new(), json!([])),
        Ok(files) => files,
        Err(error) => return (format!("\ncannot list its files: {error}\n"), Value::Null),
    };

    let oldest = files
        .iter()
        .filter_map(|(_, write)| write.map(|write| write.index))
        .min();
    let changes = match hook.progress.as_ref().zip(oldest) {
        Some((progress, oldest)) => read_changes(global, progress, oldest),
        None => Vec::new(),
    };

    let mut rows = Vec::new();
    let mut items = Vec::new();
    for (path, write) in files {
        let path = path.display().to_string();
        let index = write.map(|write| write.index);
        let change = write.and_then(|write| find_cause(&changes, write));
        let id = change.map(|change| change.id);
        let time = change.map(|change| &change.time);
        let author = change.map(|change| change.claim.as_ref().unwrap_or(&change.by));
        let message = change.and_then(|change| change.message.as_deref()?.lines().next());

        items.push(json!({ "path": path, "index": index, "change": id }));
        rows.push([
            path,
            table::or_dash(index),
            table::or_dash(id),
            table::or_dash(time),
            table::or_dash(author),
            message.unwrap_or_default().to_owned(),
        ]);
    }

    let table = table::aligned(["FILE", "INDEX", "CHANGE", "TIME", "BY", "MESSAGE"], &rows);
    (format!("\n{table}"), json!(items))
}

/// Returns the last of the changes that the hook applied when it wrote a file.
fn find_cause(changes: &[HistoryEntry], write: FileWrite) -> Option<&HistoryEntry> {
    let was_applied = |change: &&HistoryEntry| {
        let first = change.first_index.unwrap_or(change.index);
        write.after < first && first <= write.index
    };
    changes
        .iter()
        .filter(was_applied)
        .max_by_key(|change| change.id)
}

/// Reads the changes of the hook's keys back to the index `oldest`, as far as the cluster tells them.
fn read_changes(global: &GlobalOptions, progress: &HookProgress, oldest: u64) -> Vec<HistoryEntry> {
    let mut changes = Vec::new();
    let reading = async {
        let session = Session::open(global).await?;
        for key in &progress.scope.keys {
            let mut query = HistoryQuery {
                limit: Some(PAGE_LENGTH),
                ..HistoryQuery::last_change_of(progress.scope.api, key)
            };
            while let Ok(page) = session.client.fetch_history(&query).await {
                let last = page.changes.last().map(|change| (change.id, change.index));
                changes.extend(page.changes);
                match last {
                    Some((id, index)) if page.more && index > oldest => query.before = Some(id),
                    Some(_) | None => break,
                }
            }
        }
        Ok(())
    };

    // Ignore an error, because the status of a host must be readable without its cluster.
    let _ = session::block_on::<Exit>(Some(HISTORY_TIMEOUT), reading);
    changes
}
