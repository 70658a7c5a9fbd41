//! The keys file or site that a job has applied, and its comparison with later states of the cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use oxetcd_client::RecordError;
use oxetcd_fleet::history::{ByteString, HistoryEntry, HistoryQuery, PlannedChange, WantedKeys};
use oxetcd_fleet::rollout::{ChangeOutcome, ChangeQueueQuery, OpenChange, OpenState};
use oxetcd_template::watched::tree::is_within;

use super::deadline::WaitDeadline;
use crate::frame::session::Session;

/// The number of changes in one request for the history. It is low, because they include values.
const PAGE_SIZE: usize = 8;

/// The time limit for the final comparison. It applies even if `--timeout` has just run out.
const COMPARISON_LIMIT: Duration = Duration::from_secs(60);

/// A keys file, a single key or a site that the cluster's keys were made equal to.
pub(crate) struct AppliedFile<'a> {
    pub(crate) session: &'a Session,
    pub(crate) wanted: &'a WantedKeys,
    pub(crate) plan: &'a PlannedChange,
    /// The index at which the keys equalled the file.
    pub(crate) index: u64,
    /// Whether the file is a site, and not a keys file.
    pub(crate) is_site: bool,
}

impl AppliedFile<'_> {
    /// Returns the word for the file in messages.
    pub(crate) fn noun(&self) -> &'static str {
        if self.is_site {
            "site"
        } else {
            name_input(self.wanted)
        }
    }

    /// Returns whether change `id` has written a key of the file that the job has left as it was.
    pub(super) async fn has_value_of(
        &self,
        id: u64,
        deadline: &WaitDeadline,
    ) -> Result<bool, RecordError> {
        let read = || async { Ok(self.session.client.fetch_change(id).await?) };
        let change = deadline.retry(self.session, read).await?;
        let written = BTreeSet::from_iter(self.plan.keys.iter().map(|diff| &diff.key));
        let roots = self.wanted.list_roots();

        Ok(change.keys.iter().any(|diff| {
            let key = diff.key.to_text();
            !written.contains(&diff.key) && roots.iter().any(|root| is_within(&key, root))
        }))
    }

    /// Returns the keys that differ from the file now, and the changes of their prefixes since the job's write.
    pub(super) async fn compare_again(
        &self,
    ) -> Result<(Vec<ByteString>, Vec<HistoryEntry>), RecordError> {
        // The cluster compares only files and single permanent values. For any other write, its own change decides.
        let is_comparable = self.wanted.single_key().is_some()
            && !self.plan.keys.iter().any(|diff| diff.is_temporary);
        if is_of_command(self.wanted) && !is_comparable {
            return Ok(Default::default());
        }

        let deadline = WaitDeadline::new(Some(COMPARISON_LIMIT));
        let compare = || async { Ok(self.session.client.diff_keys(self.wanted).await?) };
        let mut differences = deadline.retry(self.session, compare).await?.keys;
        differences.retain(|diff| !diff.is_rewrite());
        let keys = Vec::from_iter(differences.into_iter().map(|diff| diff.key));

        let mut later = Vec::new();
        for prefix in &self.wanted.list_roots() {
            if keys.iter().any(|key| is_within(&key.to_text(), prefix)) {
                let list = || self.list_later_changes(prefix);
                later.extend(deadline.retry(self.session, list).await?);
            }
        }
        Ok((keys, later))
    }

    /// Lists the changes with which other jobs are at work on the hooks of the file.
    pub(super) async fn list_open_jobs(&self) -> Result<Vec<OpenChange>, RecordError> {
        let query = ChangeQueueQuery {
            api: self.wanted.api,
            keys: self.wanted.list_roots(),
            job: None,
        };
        let mut open = self.session.client.fetch_change_queue(&query).await?.ahead;
        open.retain(|change| {
            !change.is_write && matches!(change.state, OpenState::Running | OpenState::Waiting)
        });
        Ok(open)
    }

    /// Lists the recent changes that were written after the file, and that the cluster has undone.
    pub(super) async fn list_undone(&self) -> Result<Vec<u64>, RecordError> {
        let query = HistoryQuery {
            api: Some(self.wanted.api),
            ..HistoryQuery::default()
        };
        let mut changes = self.session.client.fetch_history(&query).await?.changes;

        changes.retain(|change| {
            let outcome = change.outcome.as_ref();
            outcome.is_some_and(ChangeOutcome::is_undone_automatically) && change.index > self.index
        });
        Ok(changes.iter().map(|change| change.id).collect())
    }

    /// Lists the changes below `prefix` since the job's write, newest first.
    async fn list_later_changes(&self, prefix: &str) -> Result<Vec<HistoryEntry>, RecordError> {
        let query = HistoryQuery {
            key: Some(prefix.to_owned()),
            api: Some(self.wanted.api),
            limit: Some(PAGE_SIZE),
            // Without the values, the history lists only the first keys of each change.
            values: true,
            ..HistoryQuery::default()
        };
        let is_later = |change: &HistoryEntry| change.index > self.index;
        let changes = read_history_until(self.session, query, |change| !is_later(change)).await?;
        Ok(changes.into_iter().take_while(is_later).collect())
    }
}

/// Returns the word in messages for a keys file, a single key or another write.
pub(crate) fn name_input(wanted: &WantedKeys) -> &'static str {
    if wanted.single_key().is_some() {
        "value"
    } else if is_of_command(wanted) {
        "change"
    } else {
        "file"
    }
}

/// Returns whether the keys come from a command such as `set` or `rm`, and not from a file.
fn is_of_command(wanted: &WantedKeys) -> bool {
    wanted.file.is_empty() || wanted.file == WantedKeys::AWAITED
}

/// Reads whole pages of the history, newest first, until one has a change that `is_old_enough`.
pub(super) async fn read_history_until(
    session: &Session,
    mut query: HistoryQuery,
    is_old_enough: impl Fn(&HistoryEntry) -> bool,
) -> Result<Vec<HistoryEntry>, RecordError> {
    let mut changes = Vec::new();
    loop {
        let page = session.client.fetch_history(&query).await?;
        let is_last = !page.more || page.changes.iter().any(&is_old_enough);
        query.before = page.changes.last().map(|change| change.id);
        changes.extend(page.changes);
        if is_last || query.before.is_none() {
            return Ok(changes);
        }
    }
}
