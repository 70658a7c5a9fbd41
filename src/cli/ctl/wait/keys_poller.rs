//! Makes the requests with which the hosts confirm the present keys. The rules are in `oxetcd_rollout::verdict`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use oxetcd_agent::hook::read_state;
use oxetcd_base::api::Api;
use oxetcd_client::RecordError;
use oxetcd_fleet::history::HistoryQuery;
use oxetcd_fleet::rollout::{ChangeProgress, KeyScope, Overview, ProgressQuery};
use oxetcd_rollout::verdict::{AwaitedKeys, JobObservations, KeysProgress, KeysVersion, Question};
use oxetcd_template::watched::subject::Subject;

use super::applied_file::read_history_until;
use super::deadline::WaitDeadline;
use super::explain::RESPONSE_TIMEOUT;
use super::follow::{AwaitedHooks, CONFIRMATION_MIN, NEW_HOOK_DELAY, POLL_INTERVAL, choose_pause};
use super::hooks::find_rollout;
use super::progress::{WaitProgress, list_steps};
use crate::Exit;
use crate::frame::session::Session;

/// The minimum time to wait for a member that has just started to collect the hosts' reports. It
/// applies even if `--timeout` is shorter.
const REPORT_GRACE: Duration = Duration::from_secs(11);

pub(super) struct KeysPoller<'a> {
    session: &'a Session,
    pub(crate) hooks: &'a AwaitedHooks,
    pub(crate) keys: AwaitedKeys,
    pub(crate) deadline: WaitDeadline,
    /// The reason for a timeout that the state of the hosts does not show.
    pub(super) remark: Option<String>,
    /// The first response about each keyspace.
    starts: BTreeMap<Api, ChangeProgress>,
    steps: WaitProgress,
}

impl<'a> KeysPoller<'a> {
    /// Reads the keys that the hosts of the rollouts in `first` must apply.
    pub(super) async fn begin(
        session: &'a Session,
        hooks: &'a AwaitedHooks,
        first: Overview,
        deadline: WaitDeadline,
    ) -> Result<Self, Exit> {
        let selection = &hooks.selection;
        let prefixes = selection.list_prefixes().into_iter();
        let mut prefixes = Vec::from_iter(prefixes.map(|(_, prefix)| prefix));
        prefixes.dedup();

        let mut keys = AwaitedKeys::new(prefixes, hooks.needs_rollout(), first);
        read_new_versions(session, &mut keys).await?;

        Ok(Self {
            session,
            hooks,
            keys,
            deadline,
            remark: None,
            starts: BTreeMap::new(),
            steps: WaitProgress::default(),
        })
    }

    /// Reads the hosts once, and prints their progress. `waited` is the time since the first poll.
    /// Returns the pause before the next poll.
    pub(super) async fn poll(
        &mut self,
        seen: &mut JobObservations,
        waited: Duration,
    ) -> Result<Duration, Exit> {
        let limit = self.deadline.remaining().max(RESPONSE_TIMEOUT);
        let polled = timeout(limit, self.fetch()).await;
        match polled.unwrap_or_else(|_| Err(Exit::refused("no response"))) {
            Ok((latest, present)) => self.keys.observe(self.hooks.select(latest)?, present),
            Err(exit) => {
                self.session.client.prefer_next();
                if self.deadline.remaining().is_zero() {
                    self.remark = Some(format!("the last request failed: {}", exit.reason()));
                    seen.give_up(Question::Keys);
                }
                return Ok(POLL_INTERVAL);
            }
        }

        let AwaitedKeys {
            overview, present, ..
        } = &self.keys;
        let has_no_hooks = overview.rollouts.is_empty() && present.hooks.is_empty();
        if has_no_hooks && !present.lacks_reports && !self.hooks.is_site {
            return Err(Exit::refused("no state hook watches the keys any more"));
        }
        if self
            .steps
            .print(self.session, overview, list_steps(&self.keys))
        {
            self.deadline.note_progress();
        }

        let mut progress: KeysProgress = self.keys.to_progress(waited);
        progress.may_miss_hook &=
            self.hooks.selection.has_all_hooks() || !self.hooks.needs_rollout();
        progress.may_miss_hook |= self.may_miss_edit(waited);
        seen.record_keys(progress);

        let pause = choose_pause(overview, waited, self.deadline.remaining());
        if self
            .deadline
            .check(self.session, overview, &present.hooks)
            .await
        {
            self.give_up_unless_early(seen, waited);
        }
        Ok(pause)
    }

    /// Checks whether the awaited keys were taken back during the wait.
    pub(super) async fn read_reversals(&self, seen: &mut JobObservations) -> Result<(), Exit> {
        let mut reversals = Vec::new();
        for reversal in self.keys.list_reversals() {
            let present = read_version(self.session, &reversal.scope).await?;
            if present.digests != self.keys.versions[&reversal.scope].digests {
                reversals.push(reversal);
            }
        }

        // The rollouts need not show an undo, because another hook may have failed the change.
        // An apply follows the open changes itself.
        let mut open = Vec::new();
        let mut history = Vec::new();
        for (&api, start) in &self.starts {
            if self.hooks.selection.is_named()
                && let Some(&oldest) = start.in_progress.iter().min()
            {
                open.extend_from_slice(&start.in_progress);
                let query = HistoryQuery {
                    api: Some(api),
                    ..HistoryQuery::default()
                };
                let paging = read_history_until(self.session, query, |change| change.id <= oldest);
                history.extend(paging.await?);
            }
        }

        seen.record_reversals(reversals, &open, history);
        Ok(())
    }

    /// Returns whether a named hook may have an edited file that its reports do not show yet. Only
    /// the hooks of a rollout can be asked to reread their files.
    fn may_miss_edit(&self, waited: Duration) -> bool {
        let mut others = self.keys.list_others();
        self.hooks.selection.is_named()
            && waited < NEW_HOOK_DELAY
            && others.any(|hook| hook.phase.is_none() && !hook.stage.is_left_out())
    }

    fn give_up_unless_early(&mut self, seen: &mut JobObservations, waited: Duration) {
        let is_unconfirmed = self
            .keys
            .list_hosts()
            .any(|(rollout, host)| self.keys.is_unconfirmed(rollout, host));
        let lacks_only_reports =
            self.keys.present.lacks_reports && seen.lagging_results().is_empty();
        if is_unconfirmed && waited < CONFIRMATION_MIN
            || lacks_only_reports && waited < REPORT_GRACE
            || self.may_miss_edit(waited) && seen.lagging_results().is_empty()
        {
            return;
        }

        if lacks_only_reports {
            self.remark = Some("the member has not yet heard from all hosts".to_owned());
        }
        seen.give_up(Question::Keys);
    }

    async fn fetch(&mut self) -> Result<(Overview, ChangeProgress), Exit> {
        read_new_versions(self.session, &mut self.keys).await?;
        let probed = self.keys.list_unprobed();
        let latest = self.hooks.fetch_rollouts(self.session, &probed).await?;
        Ok((latest, self.fetch_hooks().await?))
    }

    /// Fetches the status of the selected hooks from the cluster.
    async fn fetch_hooks(&mut self) -> Result<ChangeProgress, RecordError> {
        let selection = &self.hooks.selection;
        let overview = &self.keys.overview;
        let mut selected = ChangeProgress::default();

        for api in [Api::V2, Api::V3] {
            let mut named = selection.list_prefixes();
            named.retain(|(keyspace, _)| *keyspace == api);
            let rollouts = overview.rollouts.iter().map(|rollout| &rollout.group);
            let has_hook = rollouts
                .chain(&self.hooks.plain)
                .any(|group| group.api == api);
            if named.is_empty() || (selection.is_named() && !has_hook) {
                continue;
            }

            let query = ProgressQuery {
                change: None,
                api,
                prefixes: named.into_iter().map(|(_, prefix)| prefix).collect(),
            };
            let mut progress = self.session.client.fetch_progress(&query).await?;
            let start = self.starts.entry(api).or_insert_with(|| progress.clone());
            if let Some(index) = start.index {
                progress.ignore_changes_after(index);
            }

            selected.lacks_reports |= progress.lacks_reports;
            selected.hooks.extend(progress.hooks);
        }

        selected.hooks.retain(|hook| {
            let is_of_other_rollout = selection.is_named() && hook.phase.is_some();
            find_rollout(overview, &hook.group).is_some()
                || (selection.has_hook(&hook.group) && !is_of_other_rollout)
        });
        Ok(selected)
    }
}

async fn read_new_versions(session: &Session, keys: &mut AwaitedKeys) -> Result<(), Exit> {
    for scope in keys.list_unread() {
        let version = read_version(session, &scope).await?;
        keys.versions.insert(scope, version);
    }
    Ok(())
}

async fn read_version(session: &Session, scope: &KeyScope) -> Result<KeysVersion, Exit> {
    // Without keys, return index 0, which every host has reached.
    if scope.keys.is_empty() {
        return Ok(KeysVersion::default());
    }

    let subjects = Vec::from_iter(scope.keys.iter().map(|key| Subject {
        api: scope.api,
        key: key.clone(),
        recursive: scope.recursive,
    }));
    let state = read_state(&session.client, &subjects).await;
    let (index, digests) = state.map_err(|error| Exit::refused(error.to_string()))?;
    Ok(KeysVersion { index, digests })
}
