//! Reports the rollout progress and outcome of key changes, filtered by the caller's permissions.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_base::access::Principal;
use oxetcd_base::access::ranges::Permission;
use oxetcd_base::api::Api;
use oxetcd_fleet::history::HistoryPage;
use oxetcd_fleet::hook_keys::{SOURCE_NAME, to_hook_name};
use oxetcd_fleet::report::Leftover;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::state::FleetState;
use oxetcd_fleet::rollout::{
    ChangeOutcome, ChangeProgress, Group, HookResult, HookStage, KeyScope, Overview, ProgressQuery,
    UndoLeftover,
};
use oxetcd_lifecycle::membership::reports::Reports;
use oxetcd_rollout::coordinator::{FleetHooks, list_halt_suspects};
use oxetcd_rollout::verdict::list_exceptions;
use oxetcd_store::Store;

use super::Service;
use super::observations::observe_hooks;
use super::order::add_order_waits;
use super::record_error::RecordError;
use super::rollout_rights::{
    identify_sender, mask_instances, may_follow, may_read_drains, may_use_key,
};

/// The first oxetcd release, as (major, minor), in which hosts report the progress of their state
/// hooks.
const FIRST_VERSION_WITH_PROGRESS: [u32; 2] = [0, 4];

/// The data needed to tell a client how far hooks have got in applying their keys.
struct Survey<'a> {
    store: &'a Store,
    state: &'a FleetState,
    fleet: FleetHooks<'a>,
    reports: &'a Reports,
    query: &'a ProgressQuery,
}

impl Service {
    /// Returns the outcome and per-hook progress of `query.change`. If the query names no change, returns the progress of the
    /// hooks that watch `query.prefixes`. The read is linearizable.
    pub(crate) async fn read_progress(
        &self,
        caller: &Principal,
        reports: &Reports,
        query: &ProgressQuery,
    ) -> Result<ChangeProgress, RecordError> {
        let store = self.read_latest().await?;
        let state = store
            .records()
            .table()
            .ok_or(RecordError::NoCoordinator)?
            .state();

        let may_read_prefixes = query
            .prefixes
            .iter()
            .all(|prefix| may_follow(&store, caller, query.api, prefix));
        if !may_read_prefixes {
            return Err(RecordError::Denied);
        }

        let hook_reports = observe_hooks(&store, reports);
        let survey = Survey {
            store: &store,
            state,
            fleet: FleetHooks::new(state, &hook_reports),
            reports,
            query,
        };
        let mut progress = match query.change {
            Some(id) => survey.follow_change(&find_readable_change(&store, caller, id)?),
            None => survey.follow_prefixes(),
        };
        progress.lacks_reports = hook_reports.is_incomplete;
        progress.last_change = store.last_key_change_id();
        progress
            .unwatched
            .retain(|prefix| !survey.fleet.has_unreported_reader(query.api, prefix));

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
        let Some(table) = store.records().table() else {
            return;
        };

        let hook_reports = observe_hooks(&store, reports);
        let fleet = FleetHooks::new(table.state(), &hook_reports);
        for rollout in &mut overview.rollouts {
            if let Some(halt) = &mut rollout.halt {
                halt.suspects = list_halt_suspects(fleet, &store, &rollout.group);
                halt.is_undo_futile = halt
                    .find_latest_suspect()
                    .is_some_and(|id| store.is_undo_futile(id));
            }
        }
    }
}

impl Survey<'_> {
    fn follow_change(&self, change: &KeyChange) -> ChangeProgress {
        let mut scopes = self.list_scopes();
        let mut progress = ChangeProgress::default();

        if let Some(record) = self.state.changes.get(&change.id) {
            progress = self.fleet.report_change(record);
            hide_redundant_loads(&mut progress.hooks);

            // If this change has removed a hook, still count that hook's keys as watched. Otherwise
            // the change would be reported as writing keys that no hook watches.
            let removed = progress.hooks.iter().filter(|hook| {
                self.fleet
                    .find(&hook.group, &hook.host)
                    .scope()
                    .keys
                    .is_empty()
            });
            scopes.extend(removed.map(|hook| to_scope(hook.group.api, &hook.group.key)));

            // A success ends the client's wait, so include an undo that the leader has yet to process.
            if record.outcome == ChangeOutcome::Succeeded && record.undone_by.is_none() {
                progress.undone_by = self
                    .store
                    .list_changes(self.state.last_change)
                    .find(|later| later.undoes == Some(change.id))
                    .map(|undo| undo.id);
            }

            // An undo that fails on one host has still left paths on the others.
            if matches!(
                record.outcome,
                ChangeOutcome::Succeeded | ChangeOutcome::Failed { .. }
            ) {
                self.add_leftovers(change, &mut progress);
            }
        } else if self.awaits_leader(change, &scopes) {
            progress.outcome = Some(ChangeOutcome::InProgress);
        }

        progress
            .hooks
            .extend(self.list_unchecked(|scope| change.is_watched_by(scope)));

        for prefix in &self.query.prefixes {
            let below = to_scope(change.api, prefix);
            let mut changed = change
                .keys
                .keys()
                .filter(|key| below.watches(change.api, key))
                .peekable();
            let is_watched =
                |key: &String| scopes.iter().any(|scope| scope.watches(change.api, key));
            if changed.peek().is_some() && !changed.any(is_watched) {
                progress.unwatched.push(prefix.clone());
            }
        }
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
        let ProgressQuery { api, prefixes, .. } = self.query;
        let is_selected =
            |scope: &KeyScope| prefixes.iter().any(|prefix| scope.overlaps(*api, prefix));
        let scopes = self.list_scopes();
        let mut progress = ChangeProgress::default();

        let mut last_changes = BTreeMap::new();
        let mut find_since = |scope: KeyScope| {
            *last_changes.entry(scope).or_insert_with_key(|scope| {
                let last = self
                    .store
                    .list_changes(0)
                    .find(|change| change.is_watched_by(scope));
                last.filter(|change| !change.is_legacy)
                    .map_or(0, |change| change.since)
            })
        };

        let mut searches = BTreeMap::new();
        let mut has_unrecorded_change = |scope: KeyScope, after: u64| {
            *searches
                .entry((scope, after))
                .or_insert_with_key(|(scope, _)| {
                    !self
                        .store
                        .list_unrecorded_keys(scope, after, u64::MAX)
                        .is_empty()
                })
        };

        for hook in self.fleet.list().filter(|hook| is_selected(&hook.scope())) {
            let since = find_since(hook.scope());
            let mut result = hook.rate_present(since);
            if result.group.to_site().is_some() && hook.is_behind(since) {
                progress.behind.push(result.clone());
            }

            // A hook without `rollout` answers no probe, so look for a write that it has not
            // applied, and that the history lacks.
            let applied = hook.applied_index();
            let is_unconfirmed = result.phase.is_none() && result.stage == HookStage::Applied;
            if is_unconfirmed && has_unrecorded_change(hook.scope(), applied) {
                result = hook.rate_present(applied);
            }
            progress.hooks.push(result);
        }
        progress
            .hooks
            .extend(self.fleet.rate_sources(is_selected, find_since));
        progress.is_rolling_back = progress
            .hooks
            .iter()
            .any(|hook| hook.stage == HookStage::RollingBack);
        progress.hooks.extend(self.list_unchecked(is_selected));
        progress.index = Some(self.store.position_in(*api));
        progress.applied_index = progress
            .hooks
            .iter()
            .filter(|hook| hook.phase.is_none() && hook.stage.is_pending())
            .map(|hook| self.fleet.find(&hook.group, &hook.host).applied_index())
            .min();
        progress.lagging = Some(self.list_lagging(&progress.hooks));
        progress
            .hooks
            .extend(self.fleet.rate_unreported(*api, prefixes));

        let is_unwatched =
            |prefix: &&String| !scopes.iter().any(|scope| scope.overlaps(*api, prefix));
        progress.unwatched = prefixes.iter().filter(is_unwatched).cloned().collect();

        let recorded = self
            .state
            .list_changes_in_progress()
            .filter_map(|(id, _)| self.store.find_change(*id));
        let new = self
            .store
            .list_changes(self.state.last_change)
            .filter(|change| self.awaits_leader(change, &scopes));
        progress.in_progress = recorded
            .chain(new)
            .filter(|change| {
                prefixes
                    .iter()
                    .any(|prefix| change.is_watched_by(&to_scope(*api, prefix)))
            })
            .map(|change| change.id)
            .collect();
        progress.in_progress.sort_unstable();
        progress
    }

    /// Lists the unfinished hooks that may lack values below the queried prefixes. A hook that has
    /// applied those values can be unfinished because of other keys, or because it has stopped since.
    fn list_lagging(&self, hooks: &[HookResult]) -> Vec<HookResult> {
        let queried = KeyScope {
            api: self.query.api,
            keys: self.query.prefixes.clone(),
            recursive: true,
        };
        let find_since = |scope: &KeyScope| {
            let last = self.store.list_changes(0).find(|change| {
                let mut keys = change.keys.keys();
                keys.any(|key| scope.watches(change.api, key) && queried.watches(change.api, key))
            });
            last.map(|change| change.since)
        };

        // A site's instance that has died after its rollout has all values, so a wait would not end.
        // The apply reports that instance from the view of the services.
        let has_died_since = |result: &HookResult| {
            let participant = self.state.participant(&result.host, &result.group);
            result.group.to_site().is_some()
                && result.stage == HookStage::Observing
                && participant.is_some_and(|participant| participant.watch.is_none())
        };

        let mut last_changes = BTreeMap::new();
        let mut lagging = hooks.to_vec();
        lagging.retain(|result| !has_died_since(result));
        lagging.retain(|result| result.stage.is_pending() || result.stage.is_failure());
        lagging.retain(|result| {
            let hook = self.fleet.find(&result.group, &result.host);
            let since = *last_changes
                .entry(hook.scope())
                .or_insert_with_key(find_since);
            since.is_none_or(|since| hook.rate(since).stage != HookStage::Applied)
        });
        lagging
    }

    /// Returns whether the leader has yet to create the record that tracks the rollout outcome of `change`.
    fn awaits_leader(&self, change: &KeyChange, scopes: &[KeyScope]) -> bool {
        let is_new = change.id > self.state.last_change && !change.is_legacy;
        let is_watched = scopes.iter().any(|scope| change.is_watched_by(scope));
        let may_be_watched = |key: &String| self.fleet.has_unreported_reader(change.api, key);
        is_new && (is_watched || change.keys.keys().any(may_be_watched))
    }

    fn list_scopes(&self) -> Vec<KeyScope> {
        let mut scopes = Vec::from_iter(self.fleet.list().map(|hook| hook.scope()));
        scopes.extend(self.fleet.list_source_scopes());
        scopes.dedup();
        scopes
    }

    /// Lists the selected hooks whose progress cannot be checked. These are the hooks without
    /// `rollout` on hosts that run a release older than 0.4.0.
    fn list_unchecked(&self, is_selected: impl Fn(&KeyScope) -> bool) -> Vec<HookResult> {
        let mut unchecked = Vec::new();

        for heard in self.reports.list_heard() {
            let report = &heard.report;
            let version = report
                .version
                .split('.')
                .take(2)
                .filter_map(|part| part.parse::<u32>().ok());
            if version.ge(FIRST_VERSION_WITH_PROGRESS) {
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

                if !is_registered && is_selected(&to_scope(api, key)) {
                    unchecked.push(HookResult {
                        host: report.name.clone(),
                        group: Group {
                            api,
                            key: key.to_owned(),
                            hook: item.name.clone(),
                        },
                        stage: HookStage::Unchecked,
                        phase: None,
                        changed: None,
                        reason: Some(format!(
                            "it runs oxetcd {}, and last reported: {}",
                            report.version, item.state
                        )),
                    });
                }
            }
        }
        unchecked
    }
}

/// Names the faulty hosts of each change in `page` that is in force on all other hosts.
pub(super) fn add_exceptions(store: &Store, mut page: HistoryPage) -> HistoryPage {
    for change in &mut page.changes {
        change.except_on = find_exceptions(store, change.id);
    }
    page
}

pub(super) fn find_exceptions(store: &Store, id: u64) -> Vec<String> {
    let table = store.records().table();
    let record = table.and_then(|table| table.state().changes.get(&id));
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

/// Removes results that would list the same hook twice for a host.
///
/// A hook that is defined in a key (`hooks-from`) can have two results: one for loading its
/// definition, and one for running the hook. If both exist and the loading succeeded, only the
/// second is kept.
fn hide_redundant_loads(results: &mut Vec<HookResult>) {
    let hooks: BTreeSet<(String, String)> = results
        .iter()
        .filter(|result| !result.stage.is_left_out())
        .map(|result| (result.host.clone(), result.group.hook.clone()))
        .collect();

    results.retain(|result| {
        let is_loaded = result.group.hook == SOURCE_NAME && result.stage == HookStage::Applied;
        !is_loaded
            || !hooks.contains(&(
                result.host.clone(),
                to_hook_name(&result.group.key).to_owned(),
            ))
    });
}

fn to_scope(api: Api, prefix: &str) -> KeyScope {
    KeyScope {
        api,
        keys: vec![prefix.to_owned()],
        recursive: true,
    }
}
