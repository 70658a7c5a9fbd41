//! Reports the rollout progress and outcome of key changes, filtered by the caller's permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, timeout, timeout_at};

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_base::util::pace::Pace;
use oxetcd_fleet::history::HistoryPage;
use oxetcd_fleet::hook_keys::to_hook_name;
use oxetcd_fleet::release::{describe_old_host, is_too_old};
use oxetcd_fleet::report::Leftover;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::state::{ChangeRecord, FleetState};
use oxetcd_fleet::rollout::{
    ChangeOutcome, ChangeProgress, Group, HookResult, HookStage, KeyScope, ListedHalt, Overview,
    ProgressQuery, Suspect, UndoLeftover, WholeChangeQuery,
};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_replication::consensus::Refused;
use oxetcd_rollout::coordinator::{FleetHooks, ProgressRequest, list_halt_suspects};
use oxetcd_rollout::verdict::list_exceptions;
use oxetcd_store::Store;

use crate::service::Service;
use crate::service::rollouts::observations::observe_hooks;
use crate::service::rollouts::order::add_order_waits;
use crate::service::rollouts::record_error::RecordError;
use crate::service::rollouts::rollout_rights::{
    identify_sender, mask_instances, may_follow, may_read_drains, may_use_key,
};

/// The interval between two surveys for one request while reports keep changing.
const SURVEY_PAUSE: Duration = Duration::from_millis(50);

/// The data needed to tell a client how far hooks have got in applying their keys.
struct Survey<'a> {
    store: &'a Store,
    state: &'a FleetState,
    reports: &'a Reports,
    request: ProgressRequest<'a>,
}

impl Service {
    /// Does the same as [`Self::read_progress`], but first waits up to `limit` for the final outcome
    /// of `query.change`, and for the reports that say what that change has done on the hosts.
    pub(crate) async fn await_progress(
        &self,
        caller: &Principal,
        reports: &Reports,
        query: &ProgressQuery,
        limit: Duration,
    ) -> Result<ChangeProgress, RecordError> {
        let deadline = Instant::now() + limit;
        if let Some(id) = query.change {
            self.await_outcome(caller, id, limit).await;
        }

        let mut changes = reports.subscribe();
        let mut pace = Pace::default();
        loop {
            let progress = self.read_progress(caller, reports, query).await?;
            let awaits_report = progress.awaits_leftovers || progress.awaits_effects;
            if !awaits_report || Instant::now() >= deadline {
                return Ok(progress);
            }

            pace.pause(SURVEY_PAUSE).await;
            let _ = timeout_at(deadline, changes.changed()).await;
        }
    }

    /// Waits up to `limit` until the change `id` has its final outcome. Returns at once if the
    /// caller may not read that change.
    async fn await_outcome(&self, caller: &Principal, id: u64, limit: Duration) {
        let store = self.applied().store.clone();
        if find_readable_change(&store, caller, id).is_err() {
            return;
        }
        drop(store);

        let is_open = || {
            let applied = self.applied();
            let state = applied.store.records().state();
            let record = state.changes.get(&id);
            record.map_or(id > state.last_change, ChangeRecord::is_in_progress)
        };
        let mut records = self.handle.watch_records();
        let ending = async { while is_open() && records.changed().await.is_ok() {} };
        let _ = timeout(limit, ending).await;
    }

    /// Returns the outcome and per-hook progress of `query.change`. If the query names no change, returns the progress of the
    /// hooks that watch `query.prefixes`. The read is linearizable.
    pub(crate) async fn read_progress(
        &self,
        caller: &Principal,
        reports: &Reports,
        query: &ProgressQuery,
    ) -> Result<ChangeProgress, RecordError> {
        let store = self.read_latest().await?;
        let state = store.records().state();

        let may_read_prefixes = query
            .prefixes
            .iter()
            .all(|prefix| may_follow(&store, caller, query.api, prefix));
        if !may_read_prefixes {
            return Err(RecordError::Denied);
        }

        let hook_reports = observe_hooks(&store, reports);
        let fleet = FleetHooks::new(state, &hook_reports);
        let survey = Survey {
            store: &store,
            state,
            reports,
            request: ProgressRequest {
                fleet,
                history: &store,
                query,
            },
        };
        let mut progress = match query.change {
            Some(id) => match survey.find_displaced_change(id) {
                Some(change) => survey.follow_change(&change),
                None => survey.follow_change(&find_readable_change(&store, caller, id)?),
            },
            None => survey.follow_prefixes(),
        };
        name_old_hosts(&mut progress, reports);
        progress.lacks_reports = hook_reports.is_incomplete;
        progress.last_change = store.last_key_change_id();
        progress
            .unwatched
            .retain(|prefix| !fleet.has_unreported_reader(query.api, prefix));

        if !may_read_drains(&store, caller) {
            let reasons = progress
                .hooks
                .iter_mut()
                .chain(progress.lagging.iter_mut().flatten())
                .chain(&mut progress.behind)
                .filter_map(|hook| hook.reason.as_mut());
            mask_instances(&store, caller, reasons.collect());
        }
        Ok(progress)
    }

    /// Returns whether a whole change has written a key of `query` that the caller may read.
    pub(crate) async fn has_whole_change(
        &self,
        caller: &Principal,
        query: WholeChangeQuery,
    ) -> Result<bool, RecordError> {
        let WholeChangeQuery {
            mut scope,
            after,
            until,
        } = query;
        let mut store = self.applied().store.clone();
        if store.position_in(scope.api) < until {
            store = self.read_latest().await?;
        }

        let api = scope.api;
        scope
            .keys
            .retain(|key| may_follow(&store, caller, api, key));
        if scope.keys.is_empty() {
            return Ok(false);
        }

        // A record can have megabytes, so decode it on another thread.
        let found = self.search(move |store| Ok(store.has_whole_change(&scope, after)));
        Ok(found.await.map_err(|_| Refused::Stopping)?)
    }

    /// Annotates `overview` with the waits for other hooks, and each active halt with the changes
    /// that may have caused it.
    pub(crate) fn add_causes(&self, reports: &Reports, overview: &mut Overview) {
        let store = self.applied().store.clone();
        add_order_waits(&store, reports, overview);

        let has_halt = overview
            .rollouts
            .iter()
            .any(|rollout| rollout.halt.is_some());
        if !has_halt {
            return;
        }

        let hook_reports = observe_hooks(&store, reports);
        let fleet = FleetHooks::new(store.records().state(), &hook_reports);
        for rollout in &mut overview.rollouts {
            if let Some(halt) = &mut rollout.halt {
                halt.suspects = list_halt_suspects(fleet, &store, &rollout.group);
                halt.first_failed = find_first_failed(&store, halt);
                halt.is_undo_futile = halt.first_failed.is_some()
                    || halt
                        .find_latest_suspect()
                        .is_some_and(|id| store.is_undo_futile(id));
            }
        }
    }
}

/// Returns the oldest of the failed changes that the latest suspect of a halt has overwritten, directly or through
/// others. An undo of that suspect would restore values that have already failed.
fn find_first_failed(store: &Store, halt: &ListedHalt) -> Option<u64> {
    let latest = halt.find_latest_suspect()?;
    let mut first = store.find_change(latest)?;

    let suspects = BTreeSet::from_iter(halt.suspects.iter().flatten());
    for suspect in suspects.into_iter().rev() {
        if let Suspect::Change { id } = suspect
            && *id < first.id
            && let Some(earlier) = store.find_change(*id)
            && earlier.keys.keys().any(|key| first.keys.contains_key(key))
        {
            // The values of a change that has not failed may be good.
            let record = store.records().state().changes.get(id);
            if !record.is_some_and(|record| matches!(record.outcome, ChangeOutcome::Failed { .. }))
            {
                break;
            }
            first = earlier;
        }
    }
    (first.id != latest).then_some(first.id)
}

impl Survey<'_> {
    /// Returns change `id` without its keys, if the history has dropped it while the leader still has its record.
    /// One of its hooks must watch the queried prefixes, which the caller may read.
    fn find_displaced_change(&self, id: u64) -> Option<KeyChange> {
        let record = self.state.changes.get(&id)?;
        if self.store.find_change(id).is_some() {
            return None;
        }

        let is_selected = record.list_hooks().any(|(group, host)| {
            self.request
                .selects(&self.request.fleet.find(group, host).scope())
        });
        is_selected.then(|| KeyChange {
            id,
            api: self.request.query.api,
            since: record.since,
            ..KeyChange::default()
        })
    }

    fn follow_change(&self, change: &KeyChange) -> ChangeProgress {
        let mut progress = self.request.follow_change(change);

        // An undo that fails on one host has still left paths on the others.
        if matches!(
            progress.outcome,
            Some(ChangeOutcome::Succeeded | ChangeOutcome::Failed { .. })
        ) {
            self.add_leftovers(change, &mut progress);
        }

        let unchecked = self.list_unchecked(|scope| change.is_watched_by(scope));
        progress.hooks.extend(unchecked);
        progress
    }

    /// Adds the paths that the hooks of `undo` have left behind, according to the hosts' reports.
    fn add_leftovers(&self, undo: &KeyChange, progress: &mut ChangeProgress) {
        let Some(undone) = undo.undoes.and_then(|id| self.store.find_change(id)) else {
            return;
        };
        // A removed hook may have no result of its own, so also go by the changed keys.
        let defined = BTreeSet::from_iter(undo.keys.keys().map(|key| to_hook_name(key)));
        let has_succeeded = progress.outcome == Some(ChangeOutcome::Succeeded);
        let mut hosts_by_path = BTreeMap::<_, BTreeSet<String>>::new();

        for heard in self.reports.list_heard() {
            let host = &heard.report.name;
            // A host that has not applied a failed undo reports only what it would leave.
            let results = progress.hooks.iter().filter(|result| {
                result.host == *host && (has_succeeded || result.stage == HookStage::Applied)
            });
            let hooks = BTreeSet::from_iter(results.map(|result| result.group.hook.as_str()));
            if hooks.is_empty() || identify_sender(self.store, &heard).is_none() {
                continue;
            }

            for item in &heard.report.items.hooks {
                // The outcome follows from the steps of a turn, which can overtake the host's report.
                let has_applied = progress.hooks.iter().any(|result| {
                    let is_own = result.host == *host && result.group.hook == item.name;
                    is_own && result.group.api == undo.api && result.stage == HookStage::Applied
                });
                let is_report_older = item
                    .progress
                    .as_ref()
                    .is_some_and(|own| own.has_rollout && own.applied <= undo.since);
                progress.awaits_leftovers |= has_applied && is_report_older;

                let reported = &item.notices.leftovers;
                for leftover in reported {
                    let hook = leftover.hook.as_str();
                    let is_affected = hooks.contains(hook) || defined.contains(hook);
                    let is_older = leftover.index.is_some_and(|index| index <= undone.since);
                    if is_affected && !is_older {
                        let path = (leftover.path.clone(), leftover.original.clone());
                        hosts_by_path.entry(path).or_default().insert(host.clone());
                        progress.lacks_leftovers |= Leftover::may_be_truncated(reported);
                    }
                }
            }
        }

        for ((path, original), hosts) in hosts_by_path {
            progress.leftovers.push(UndoLeftover {
                path,
                original,
                hosts: Vec::from_iter(hosts),
            });
        }
    }

    fn follow_prefixes(&self) -> ChangeProgress {
        let mut progress = self.request.follow_prefixes();
        let unchecked = self.list_unchecked(|scope| self.request.selects(scope));
        progress.hooks.extend(unchecked);
        progress.index = Some(self.store.position_in(self.request.query.api));
        progress
    }

    /// Lists the selected hooks whose progress cannot be checked. These are the hooks without
    /// `rollout` of which a host that is too old reports no progress.
    fn list_unchecked(&self, is_selected: impl Fn(&KeyScope) -> bool) -> Vec<HookResult> {
        let mut unchecked = Vec::new();

        for heard in self.reports.list_heard() {
            let report = &heard.report;
            if !is_too_old(&report.version) {
                continue;
            }

            // Event hooks are listed too, because an old host's report does not distinguish them
            // from state hooks.
            for item in &report.items.hooks {
                let label = item.key_or_name();
                let (api, key) = label
                    .strip_prefix("v3:")
                    .map_or((Api::V2, label), |key| (Api::V3, key));
                let is_registered = self
                    .state
                    .hooks_of(&report.name)
                    .any(|(group, _)| group.hook == item.name);

                if item.progress.is_none()
                    && !is_registered
                    && is_selected(&KeyScope::below(api, [key]))
                {
                    unchecked.push(HookResult {
                        host: report.name.clone(),
                        group: Group::new(api, key, &item.name),
                        stage: HookStage::Unchecked,
                        phase: None,
                        changed: None,
                        reason: Some(format!("it last reported: {}", item.state)),
                    });
                }
            }
        }
        unchecked
    }
}

/// Adds the remedy to each result that is no success, if the release of its host is too old.
fn name_old_hosts(progress: &mut ChangeProgress, reports: &Reports) {
    for heard in reports.list_heard() {
        let Some(remedy) = describe_old_host(&heard.report.version) else {
            continue;
        };

        let lagging = progress.lagging.iter_mut().flatten();
        for result in progress.hooks.iter_mut().chain(lagging) {
            if result.host == heard.report.name && result.stage != HookStage::Applied {
                result.reason = Some(match &result.reason {
                    Some(reason) => format!("{reason}; the host {remedy}"),
                    None => format!("the host {remedy}"),
                });
            }
        }
    }
}

/// Names the faulty hosts of each change in `page` that is in force on all other hosts.
pub(in crate::service) fn add_exceptions(store: &Store, mut page: HistoryPage) -> HistoryPage {
    for change in &mut page.changes {
        change.except_on = find_exceptions(store, change.id);
    }
    page
}

/// Adds to each change in `page` the hooks that have failed with it.
pub(in crate::service) fn add_failures(store: &Store, caller: &Principal, page: &mut HistoryPage) {
    for change in &mut page.changes {
        let Some(record) = store.records().state().changes.get(&change.id) else {
            continue;
        };
        change.failures = record.list_failures().cloned().collect();

        if !may_read_drains(store, caller) {
            let hooks = change.failures.iter_mut();
            let reasons = hooks.filter_map(|hook| hook.reason.as_mut());
            mask_instances(store, caller, reasons.collect());
        }
    }
}

pub(super) fn find_exceptions(store: &Store, id: u64) -> Vec<String> {
    let record = store.records().state().changes.get(&id);
    record.map_or_else(Vec::new, |record| list_exceptions(id, record))
}

/// Looks up a change by id. As in the history API, the caller must be able to read at least one of its keys.
fn find_readable_change(
    store: &Store,
    caller: &Principal,
    id: u64,
) -> Result<KeyChange, RecordError> {
    let is_readable = |change: &KeyChange| {
        change.keys.is_empty()
            || change
                .keys
                .keys()
                .any(|key| may_use_key(store, caller, Permission::Read, change.api, key))
    };

    store.find_change(id).filter(is_readable).ok_or_else(|| {
        RecordError::Conflict(format!(
            "the history has no change {id} that the caller may read: etcdctl history lists them"
        ))
    })
}
