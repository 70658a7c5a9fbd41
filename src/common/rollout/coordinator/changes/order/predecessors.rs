//! Lists the predecessors that a hook must wait for before it begins.

use std::collections::BTreeMap;

use oxetcd_fleet::hook_source::{SOURCE_NAME, to_hook_name};
use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::{ChangeOutcome, Group, HookStage, KeyScope};

use super::peer::{Peer, select_awaited};
use super::{OrderRequest, Sequence};
use crate::coordinator::changes::hooks::KnownHook;

impl<'a> Sequence<'a> {
    pub(super) fn list_awaited_predecessors(&self) -> Vec<Peer<'a>> {
        let OrderRequest { host, query, .. } = self.request;
        let is_undo = self.is_undo();
        let graph = if is_undo {
            &self.lasting_graph
        } else {
            &self.graph
        };

        // The hooks of a cycle get here with an undo, and must not wait for each other.
        let names = &graph.list_predecessors(&query.hook) - &graph.list_successors(&query.hook);
        let mut awaited = Vec::new();
        for name in names {
            let mut hooks = self.list_named(name);
            // A removed hook is retired after its successors.
            hooks.retain(|hook| !self.is_removed(hook));

            let has_passed = hooks.iter().any(|hook| hook.applied_index() > 0);
            let mut peers = match self.site {
                Some(site) => self.list_arriving(site, name, has_passed),
                None => self.list_loading(name),
            };
            peers.extend(
                hooks
                    .iter()
                    .filter_map(|hook| self.rate_predecessor(hook, has_passed)),
            );

            let stays = self.site.is_none_or(|site| site.placement.has(name, host));
            if let Some(&stage) = query.local_predecessors.get(name)
                && stays
                && stage != HookStage::Applied
                && (query.is_edited || query.has_never_passed)
            {
                peers.push(Peer::new(name, host, stage));
            }
            awaited.extend(select_awaited(peers, host));
        }

        // A faulty hook must not block a recovery.
        if is_undo {
            awaited.retain(|peer| peer.stage.is_pending() && !peer.has_own_fault);
        }
        awaited
    }

    /// Lists the hosts that have yet to load a changed definition of the hook `name`, and that
    /// report no earlier version of it.
    pub(super) fn list_loading(&self, name: &'a str) -> Vec<Peer<'a>> {
        let mut definitions = BTreeMap::new();
        for change in self.changes.iter().filter(|change| self.is_open(change)) {
            let named = change
                .keys
                .iter()
                .filter(|(key, _)| to_hook_name(key) == name);
            definitions.extend(named.map(|(key, values)| (key, (change, values.after))));
        }
        definitions.retain(|_, (_, value)| value.is_some());

        let fleet = self.request.fleet;
        let mut peers = Vec::new();
        for (key, (change, _)) in definitions {
            let load = Group::new(change.api, key, SOURCE_NAME);

            for (host, report) in &fleet.reports.hosts {
                let takes_key = report.source.as_ref().is_some_and(|source| {
                    KeyScope::below(source.api, &source.prefixes).watches(change.api, key)
                });
                if !takes_key
                    || !report.is_source_trusted
                    || report.hook_keys.get(name) == Some(key)
                {
                    continue;
                }

                let stage = fleet.find(&load, host).rate(change.since).stage;
                if !matches!(stage, HookStage::Applied | HookStage::Unchecked) {
                    peers.push(Peer::new(name, host, stage));
                }
            }
        }
        peers
    }

    /// Rates `hook`, or returns `None` if the asking hook does not depend on it now. `has_passed`
    /// tells whether a hook of that name has ever passed on any host.
    fn rate_predecessor(&self, hook: &KnownHook<'a>, has_passed: bool) -> Option<Peer<'a>> {
        let OrderRequest { host, query, .. } = self.request;
        let is_local = hook.host == host;

        // A retiring service watches none of its keys, but will do so again if its host has got it back.
        let mut scope = hook.scope();
        scope.recursive |= hook.is_arriving();

        let mut since = self.find_shared_change(hook.host, |change| change.is_watched_by(&scope));

        // Writes that the history lacks count as one change.
        if self.has_unrecorded(&query.scope, query.applied)
            && self.has_unrecorded(&scope, query.applied)
        {
            let applied = hook.applied_index().max(query.applied);
            let is_behind = self.has_unrecorded(&scope, applied);
            since = since.max(Some(if is_behind { applied } else { query.applied }));
        }
        if query.has_never_passed && (is_local || !has_passed) {
            since.get_or_insert(0);
        }
        let since = since?;

        let wait = hook.wait();
        let stage = hook.rate_files(since).stage;
        let has_yielded = wait.is_some_and(|wait| wait.has_yielded && wait.index > since);
        if has_yielded && hook.applied_index() <= since {
            return Some(Peer::new(&hook.group.hook, hook.host, HookStage::Applied));
        }
        Some(Peer::rate(hook, stage, since))
    }

    /// Returns the store index before the last change that a predecessor on `host` must apply first.
    pub(super) fn find_shared_change(
        &self,
        host: &str,
        is_shared: impl Fn(&KeyChange) -> bool,
    ) -> Option<u64> {
        // A host that catches up with a change that has succeeded need not wait for other hosts.
        let is_local = host == self.request.host;
        let mut changes = self.changes.iter();
        let shared =
            changes.rfind(|change| is_shared(change) && (is_local || self.is_open(change)));
        shared.map(|change| change.since)
    }

    /// Returns whether `change` has yet to succeed.
    fn is_open(&self, change: &KeyChange) -> bool {
        let state = self.request.fleet.state;
        match state.changes.get(&change.id) {
            Some(record) => record.outcome != ChangeOutcome::Succeeded,
            None => change.id > state.last_change,
        }
    }

    fn is_removed(&self, hook: &KnownHook<'_>) -> bool {
        let Some(key) = hook.hook_key() else {
            return false;
        };
        let last = self
            .changes
            .iter()
            .rev()
            .find_map(|change| change.keys.get(key));
        last.is_some_and(|values| values.after.is_none())
    }
}
