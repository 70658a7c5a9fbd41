//! Answers a client's query for the progress of a change, or of the hooks below some prefixes.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::hook_source::{SOURCE_NAME, to_hook_name};
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::{
    ChangeOutcome, ChangeProgress, HookResult, HookStage, KeyScope, ProgressQuery,
};

use super::effects::add_effects;
use super::hooks::FleetHooks;

/// A client's query, with the state of the fleet.
pub struct ProgressRequest<'a> {
    pub fleet: FleetHooks<'a>,
    pub history: &'a dyn ChangeHistory,
    pub query: &'a ProgressQuery,
}

impl ProgressRequest<'_> {
    /// Returns whether a hook with `scope` watches a key below the queried prefixes.
    pub fn selects(&self, scope: &KeyScope) -> bool {
        let mut prefixes = self.query.prefixes.iter();
        prefixes.any(|prefix| scope.overlaps(self.query.api, prefix))
    }

    pub fn follow_change(&self, change: &KeyChange) -> ChangeProgress {
        let mut scopes = self.list_scopes();
        let mut progress = ChangeProgress::default();

        if let Some(record) = self.fleet.state.changes.get(&change.id) {
            progress = self.fleet.report_change(record);
            hide_redundant_loads(&mut progress.hooks);
            add_effects(self.fleet, self.history, change, &mut progress);

            // If this change has removed a hook, still count that hook's keys as watched. Otherwise
            // the change would be reported as writing keys that no hook watches.
            let removed = progress.hooks.iter().filter(|hook| {
                self.fleet
                    .find(&hook.group, &hook.host)
                    .scope()
                    .keys
                    .is_empty()
            });
            scopes.extend(removed.map(|hook| KeyScope::below(hook.group.api, [&hook.group.key])));

            // A success ends the client's wait, so include an undo that the leader has yet to process.
            if record.outcome == ChangeOutcome::Succeeded && record.undone_by.is_none() {
                progress.undone_by = self
                    .history
                    .list_changes(self.fleet.state.last_change)
                    .find(|later| later.undoes == Some(change.id))
                    .map(|undo| undo.id);
            }
        } else if self.awaits_leader(change, &scopes) {
            progress.outcome = Some(ChangeOutcome::InProgress);
        }

        for prefix in &self.query.prefixes {
            let below = KeyScope::below(change.api, [prefix]);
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

    pub fn follow_prefixes(&self) -> ChangeProgress {
        let ProgressQuery { api, prefixes, .. } = self.query;
        let queried = KeyScope::below(*api, prefixes);
        let scopes = self.list_scopes();
        let mut progress = ChangeProgress::default();

        let mut last_changes = BTreeMap::new();
        let mut find_since = |scope: KeyScope| {
            *last_changes.entry(scope).or_insert_with_key(|scope| {
                let last = self
                    .history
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
                        .history
                        .list_unrecorded_keys(scope, after, u64::MAX)
                        .is_empty()
                })
        };

        for hook in self.fleet.list().filter(|hook| self.selects(&hook.scope())) {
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
        for (host, load, scope) in self.fleet.list_loads() {
            if self.selects(&scope) {
                let result = self.fleet.find(&load, host).rate(find_since(scope));
                progress.hooks.push(result);
            }
        }
        progress.is_rolling_back = progress
            .hooks
            .iter()
            .any(|hook| hook.stage == HookStage::RollingBack);
        progress.applied_index = progress
            .hooks
            .iter()
            .filter(|hook| hook.phase.is_none() && hook.stage.is_pending())
            .map(|hook| self.fleet.find(&hook.group, &hook.host).applied_index())
            .min();
        progress.lagging = Some(self.list_lagging(&progress.hooks, &queried));
        progress
            .hooks
            .extend(self.fleet.rate_unreported(*api, prefixes));

        for prefix in prefixes {
            let is_watched = scopes.iter().any(|scope| scope.watches(*api, prefix))
                || self.fleet.has_unreported_reader(*api, prefix);
            if !scopes.iter().any(|scope| scope.overlaps(*api, prefix)) {
                progress.unwatched.push(prefix.clone());
            } else if !is_watched {
                progress.watched_below.push(prefix.clone());
            }
        }

        let recorded = self
            .fleet
            .state
            .list_changes_in_progress()
            .filter_map(|(id, _)| self.history.find_change(*id));
        let new = self
            .history
            .list_changes(self.fleet.state.last_change)
            .filter(|change| self.awaits_leader(change, &scopes));
        progress.in_progress = recorded
            .chain(new)
            .filter(|change| change.is_watched_by(&queried))
            .map(|change| change.id)
            .collect();
        progress.in_progress.sort_unstable();
        progress
    }

    /// Lists the unfinished hooks that may lack values below the queried prefixes. A hook that has
    /// applied those values can be unfinished because of other keys, or because it has stopped since.
    fn list_lagging(&self, hooks: &[HookResult], queried: &KeyScope) -> Vec<HookResult> {
        let find_since = |scope: &KeyScope| {
            let last = self.history.list_changes(0).find(|change| {
                let mut keys = change.keys.keys();
                keys.any(|key| scope.watches(change.api, key) && queried.watches(change.api, key))
            });
            last.map(|change| change.since)
        };

        // A site's instance that has died after its rollout has all values, so a wait would not end.
        // The apply reports that instance from the view of the services.
        let has_died_since = |result: &HookResult| {
            let participant = self.fleet.state.participant(&result.host, &result.group);
            result.group.to_site().is_some()
                && result.stage == HookStage::Observing
                && participant.is_some_and(|participant| participant.watch().is_none())
        };

        let mut last_changes = BTreeMap::new();
        let mut lagging = hooks.to_vec();
        lagging.retain(|result| !has_died_since(result));
        lagging.retain(|result| result.stage.is_unfinished());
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
        let is_new = change.id > self.fleet.state.last_change && !change.is_legacy;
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
