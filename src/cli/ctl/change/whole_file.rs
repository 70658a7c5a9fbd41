//! Checks that all values of a keys file are in force, including those that the job did not write.
//!
//! The outcome of the job's own change covers only the keys that differed. Any other value comes
//! from an earlier change, which may have failed or may still fail. A later change may also have
//! replaced the value.

use std::collections::BTreeSet;
use std::time::Duration;

use oxetcd_base::access::site_layout as layout;
use oxetcd_client::RecordError;
use oxetcd_fleet::history::{ByteString, HistoryEntry, HistoryQuery, PlannedChange, WantedKeys};
use oxetcd_fleet::rollout::{ChangeOutcome, Supersession};
use oxetcd_template::watched::tree::is_within;

use crate::Exit;
use crate::rollout::{AwaitedHooks, FollowedChange, WaitDeadline, print_progress};
use crate::session::Session;
use crate::terminal::diff::to_safe_line;

/// The number of changes in one request for the history. It is low, because they include values.
const PAGE_SIZE: usize = 8;

/// The time limit for the final comparison. It applies even if `--timeout` has just run out.
const COMPARISON_LIMIT: Duration = Duration::from_secs(60);

/// A keys file that the cluster's keys were made equal to.
pub(crate) struct AppliedFile<'a> {
    pub(crate) session: &'a Session,
    pub(crate) wanted: &'a WantedKeys,
    pub(crate) plan: &'a PlannedChange,
    /// The index at which the keys equalled the file.
    pub(crate) index: u64,
}

impl AppliedFile<'_> {
    pub(super) fn is_site(&self) -> bool {
        self.wanted.file.starts_with(layout::FILE_LABEL)
    }

    /// Returns the word for what was applied.
    pub(super) fn noun(&self) -> &'static str {
        if self.is_site() { "site" } else { "file" }
    }

    /// Waits for the other changes and hooks of the file, after the change `own` has succeeded.
    /// Returns the reason if a value has not come into force.
    pub(super) async fn wait_for_rest(
        &self,
        hooks: &AwaitedHooks,
        own: &FollowedChange,
        deadline: &mut WaitDeadline,
    ) -> Result<Option<String>, Exit> {
        let mut lagging = hooks.lagging.clone();
        let mut last_concurrent = own.last_concurrent;

        for &id in &hooks.earlier_changes {
            if !self.has_value_of(id, deadline).await? {
                continue;
            }
            let earlier = self.follow(hooks, id, deadline).await?;

            let was_withdrawn = matches!(
                earlier.progress.outcome,
                Some(ChangeOutcome::Superseded {
                    by,
                    result: Supersession::Reverted | Supersession::NeverPassed,
                }) if by > own.id
            );
            if earlier.is_in_progress() || earlier.is_undone() || was_withdrawn {
                return Ok(Some(self.explain(&earlier, deadline).await));
            }
            lagging.add_unfinished(&earlier.progress.hooks);
            last_concurrent = last_concurrent.max(earlier.last_concurrent);
        }
        lagging.remove_applied(&own.progress.hooks);

        // Follow the changes that began while the file was rolling out. Ignore newer ones, such as
        // that of the next job in the queue, because the whole file was in force before them.
        let mut concurrent = hooks
            .fetch_present(self.session, deadline)
            .await?
            .in_progress;
        concurrent.retain(|id| *id <= last_concurrent && !hooks.earlier_changes.contains(id));
        for id in concurrent {
            let later = self.follow(hooks, id, deadline).await?;
            if later.is_in_progress() {
                return Ok(Some(self.explain(&later, deadline).await));
            }
            lagging.add_unfinished(&later.progress.hooks);
        }

        lagging.wait(self.session, hooks, deadline).await
    }

    /// Compares the file with the keys again. Returns the reason if a value was undone, or was
    /// replaced by a change that has failed.
    pub(super) async fn find_lost_value(&self) -> Result<Option<String>, Exit> {
        let deadline = WaitDeadline::new(Some(COMPARISON_LIMIT));
        let compare = || async { Ok(self.session.client.diff_keys(self.wanted).await?) };
        let mut differences = deadline.retry(self.session, compare).await?.keys;
        differences.retain(|diff| !diff.is_rewrite());

        for prefix in &self.wanted.prefixes {
            let mut keys = Vec::from_iter(differences.iter().map(|diff| &diff.key));
            keys.retain(|key| is_within(&key.to_text(), prefix));
            if keys.is_empty() {
                continue;
            }

            let list = || self.list_later_changes(prefix);
            let later = deadline.retry(self.session, list).await?;
            for key in keys {
                if let Some(reason) = explain_loss(key, &later) {
                    return Ok(Some(format!("{}: {reason}", to_safe_line(key))));
                }
            }
        }
        Ok(None)
    }

    /// Returns whether change `id` has written a key of the file that the job has left as it was.
    async fn has_value_of(&self, id: u64, deadline: &WaitDeadline) -> Result<bool, RecordError> {
        let read = || async { Ok(self.session.client.fetch_change(id).await?) };
        let change = deadline.retry(self.session, read).await?;
        let written = BTreeSet::from_iter(self.plan.keys.iter().map(|diff| &diff.key));

        Ok(change.keys.iter().any(|diff| {
            let key = diff.key.to_text();
            let mut prefixes = self.wanted.prefixes.iter();
            !written.contains(&diff.key) && prefixes.any(|prefix| is_within(&key, prefix))
        }))
    }

    async fn follow(
        &self,
        hooks: &AwaitedHooks,
        id: u64,
        deadline: &mut WaitDeadline,
    ) -> Result<FollowedChange, Exit> {
        let line = format!(
            "following change {id}, which has written other keys of the {}",
            self.noun()
        );
        print_progress(self.session, &line);
        hooks.poll(self.session, id, deadline).await
    }

    async fn explain(&self, other: &FollowedChange, deadline: &WaitDeadline) -> String {
        let state = if other.is_undone() {
            "was undone"
        } else if other.is_in_progress() {
            "is still in progress"
        } else {
            "has not succeeded"
        };
        let cause = other.explain(self.session, deadline).await;
        format!(
            "{cause}\nchange {} {state}, and it has keys of this {}",
            other.id,
            self.noun()
        )
    }

    /// Lists the changes below `prefix` since the job's write, newest first, with their keys sorted.
    async fn list_later_changes(&self, prefix: &str) -> Result<Vec<HistoryEntry>, RecordError> {
        let mut later: Vec<HistoryEntry> = Vec::new();

        loop {
            let query = HistoryQuery {
                key: Some(prefix.to_owned()),
                api: Some(self.wanted.api),
                before: later.last().map(|change| change.id),
                limit: Some(PAGE_SIZE),
                // Without the values, the history lists only the first keys of each change.
                values: true,
                ..HistoryQuery::default()
            };
            let page = self.session.client.fetch_history(&query).await?;

            for mut change in page.changes {
                if change.index <= self.index {
                    return Ok(later);
                }
                change.keys.sort_by(|left, right| left.key.cmp(&right.key));
                later.push(change);
            }
            if !page.more {
                return Ok(later);
            }
        }
    }
}

/// Returns why it fails the job that `key` differs from the file, if it does. `later` has the
/// changes since the job's write, newest first.
fn explain_loss(key: &ByteString, later: &[HistoryEntry]) -> Option<String> {
    let mut writers = Vec::from_iter(later);
    writers.retain(|change| {
        change
            .keys
            .binary_search_by(|diff| diff.key.cmp(key))
            .is_ok()
    });
    if writers.is_empty() {
        return Some("a write that the history lacks has replaced its value".to_owned());
    }

    // Drop each later change that was undone, together with its undo.
    let mut standing = Vec::new();
    let mut undone = BTreeSet::new();
    for change in &writers {
        match change.undoes {
            _ if undone.contains(&change.id) => {}
            Some(id) if writers.iter().any(|other| other.id == id) => {
                undone.insert(id);
            }
            Some(id) => return Some(format!("its value is from change {id}, which was undone")),
            None => standing.push(change),
        }
    }

    let last = standing.first()?;
    match last.outcome {
        // A change without an outcome has no hook, or is as new as one that is still in progress.
        // The job has already waited for the changes that began before its file was in force.
        None
        | Some(
            ChangeOutcome::InProgress
            | ChangeOutcome::Succeeded
            | ChangeOutcome::Superseded {
                result: Supersession::LaterApplied,
                ..
            },
        ) => None,
        Some(ChangeOutcome::Failed { .. } | ChangeOutcome::Superseded { .. }) => Some(format!(
            "change {} has replaced its value, and has not succeeded",
            last.id
        )),
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::history::KeyDiff;
    use oxetcd_fleet::rollout::AutomaticUndo;

    use super::*;

    fn good(id: u64) -> HistoryEntry {
        HistoryEntry {
            id,
            keys: vec![KeyDiff {
                key: "/a/b".into(),
                ..KeyDiff::default()
            }],
            outcome: Some(ChangeOutcome::Succeeded),
            ..HistoryEntry::default()
        }
    }

    fn bad(id: u64) -> HistoryEntry {
        let failed = ChangeOutcome::Failed {
            suspects: Vec::new(),
            undo: AutomaticUndo::NotRequested,
        };
        HistoryEntry {
            outcome: Some(failed),
            ..good(id)
        }
    }

    fn undo(id: u64, undone: u64) -> HistoryEntry {
        HistoryEntry {
            undoes: Some(undone),
            ..good(id)
        }
    }

    #[test]
    fn only_a_successful_change_may_replace_a_value() {
        // The file's value is from change 1.
        for (later, is_lost) in [
            (vec![], true),
            (vec![good(3)], false),
            (vec![bad(3)], true),
            (vec![good(4), bad(3)], false),
            (vec![undo(3, 1)], true),
            (vec![good(4), undo(3, 1)], true),
            (vec![undo(5, 4), bad(4), good(3)], false),
            (vec![undo(5, 4), good(4), bad(3)], true),
            (vec![undo(5, 4), undo(4, 3), bad(3)], true),
        ] {
            assert_eq!(
                explain_loss(&"/a/b".into(), &later).is_some(),
                is_lost,
                "{later:?}"
            );
        }
    }
}
