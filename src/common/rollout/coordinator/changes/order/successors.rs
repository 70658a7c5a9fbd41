//! Lists the successors that a hook must wait for before an undo or a removal.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::order::OrderWait;
use oxetcd_fleet::rollout::{HookStage, KeyScope};

use super::peer::{Peer, select_awaited};
use super::{OrderRequest, Sequence};
use crate::coordinator::Queue;
use crate::coordinator::changes::hooks::KnownHook;

impl<'a> Sequence<'a> {
    /// Lists the successors that are still working on the undo. A faulty one blocks no recovery.
    pub(super) fn list_undoing_successors(&self, turns: &Queue<'_>) -> Vec<Peer<'a>> {
        // Without a report, the successors could not learn that this hook has yielded.
        if self.find_own().is_none_or(|own| own.reported.is_none()) {
            return Vec::new();
        }

        let mut awaited = Vec::new();
        for hook in self
            .list_successors()
            .into_iter()
            .flat_map(|name| self.list_named(name))
        {
            let scope = hook.scope();
            if let Some(undo) = self
                .changes
                .iter()
                .rfind(|change| change.is_watched_by(&scope))
                && (hook.find_placement().is_none() || self.can_undo_first(&hook, undo, turns))
            {
                awaited.push(Peer::rate(&hook, hook.rate(undo.since).stage, undo.since));
            }
        }

        awaited.retain(|peer| peer.stage.is_pending() && !peer.has_own_fault);
        awaited
    }

    /// Lists the hooks that may still refer to a path that the asking hook would remove.
    pub(super) fn list_users_of_paths(&self) -> Vec<Peer<'a>> {
        let OrderRequest { host, query, .. } = self.request;
        let mut last_changes = BTreeMap::new();
        let mut find_since = |scope: KeyScope| {
            *last_changes
                .entry(scope)
                .or_insert_with_key(|scope| self.find_last_change(scope))
        };

        let mut awaited = Vec::new();
        for name in self.list_successors() {
            // Deferred removals would restart a site's service twice.
            if self.is_of_own_site(name) {
                continue;
            }

            let mut peers = Vec::new();
            for hook in self.list_named(name) {
                let mut since = find_since(hook.scope());
                if self.has_unrecorded(&hook.scope(), hook.applied_index()) {
                    since = since.max(hook.applied_index());
                }
                peers.push(Peer::rate(&hook, hook.rate(since).stage, since));
            }
            awaited.extend(select_awaited(peers, host));
        }

        let predecessors = self.lasting_graph.list_predecessors(&query.hook);
        for (name, &stage) in &query.local_successors {
            let is_successor = !predecessors.contains(name.as_str()) && !self.is_of_own_site(name);
            if stage != HookStage::Applied && is_successor {
                awaited.push(Peer::new(name, host, stage));
            }
        }
        awaited
    }

    /// Returns a wait if the hook may have successors that this member does not know yet.
    pub(super) fn find_unknown_successors(&self) -> Option<OrderWait> {
        let OrderRequest { fleet, query, .. } = self.request;
        if fleet.reports.is_incomplete {
            let reason = "its removals wait until the member has the reports of all hosts";
            return Some(self.wait_because(reason.to_owned()));
        }

        // An edit that its host has not loaded yet may add this hook to `after`. Skip drained
        // hosts, because a reboot may never end. Skip the services of sites, which delay no removal.
        let open = self.list_changes_in_progress();
        let edited = self.hooks.iter().find(|hook| {
            hook.group.hook != query.hook
                && hook.find_placement().is_none()
                && !fleet.state.is_drained(hook.host)
                && has_unloaded_edit(hook, &open)
        })?;
        Some(self.wait_because(format!(
            "its removals wait until {} has loaded the edited hook {}",
            edited.host, edited.group.hook
        )))
    }

    /// Lists the names of the successors, without those in a cycle with the asking hook.
    fn list_successors(&self) -> BTreeSet<&'a str> {
        let name = &self.request.query.hook;
        &self.lasting_graph.list_successors(name) - &self.lasting_graph.list_predecessors(name)
    }

    /// Returns the store index before the last change of `scope`, up to the rendered keys.
    fn find_last_change(&self, scope: &KeyScope) -> u64 {
        let OrderRequest { history, query, .. } = self.request;
        let last = history.list_changes(0).find(|change| {
            let is_later = change.api == query.scope.api && change.since >= query.index;
            !is_later && !change.is_legacy && change.is_watched_by(scope)
        });
        last.map_or(0, |change| change.since)
    }

    /// Lists the unfinished changes of the hook's keys, including those that the hook has applied.
    fn list_changes_in_progress(&self) -> Vec<KeyChange> {
        let OrderRequest {
            fleet,
            history,
            query,
            ..
        } = self.request;
        let recorded = fleet
            .state
            .list_changes_in_progress()
            .filter_map(|(id, _)| history.find_change(*id));
        recorded
            .chain(history.list_changes(fleet.state.last_change))
            .filter(|change| change.is_watched_by(&query.scope))
            .collect()
    }
}

fn has_unloaded_edit(hook: &KnownHook<'_>, changes: &[KeyChange]) -> bool {
    let source = hook.report().and_then(|report| report.source.as_ref());
    let (Some(key), Some(source)) = (hook.hook_key(), source) else {
        return false;
    };
    let wait = hook.wait();
    let loaded = source.index.max(wait.map_or(0, |wait| wait.index));

    changes.iter().any(|change| {
        let is_edit = change
            .keys
            .get(key)
            .is_some_and(|values| values.after.is_some());
        is_edit
            && change.api == source.api
            && loaded <= change.since
            && hook.rate_files(change.since).stage.is_pending()
    })
}
