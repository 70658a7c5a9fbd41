//! The order among the services of a site, whose assignments say where each service runs.
//!
//! A service's health may depend on its predecessors. So it goes first in an undo only for as long
//! as that can work.

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::order::{HookOrder, OrderWait};
use oxetcd_fleet::rollout::placement::Placement;
use oxetcd_fleet::rollout::{HookStage, ListedBlocker, Phase};

use super::peer::Peer;
use super::{OrderRequest, Sequence};
use crate::coordinator::Queue;
use crate::coordinator::changes::hooks::KnownHook;
use crate::coordinator::changes::sites::to_load;

/// The site of the asking hook.
#[derive(Clone, Copy)]
pub(super) struct Site<'a> {
    name: &'a str,
    pub(super) placement: &'a Placement,
}

impl<'a> Site<'a> {
    pub(super) fn find(request: &OrderRequest<'a>) -> Option<Self> {
        let query = request.query;
        // A hook that is being retired asks with the key of its definition.
        let key = query.scope.keys.first()?;
        let (name, service) = layout::parse_service_prefix(key).or(layout::parse_hook_key(key))?;
        let placement = request.fleet.reports.sites.get(name)?;
        (service == query.hook).then_some(Self { name, placement })
    }

    /// Returns whether `hook` has a place in the site's order. The name of a service means only this
    /// site's service, on the hosts that keep it.
    pub(super) fn includes(&self, hook: &KnownHook<'_>) -> bool {
        match hook.group.to_site() {
            Some(site) => site == self.name && !hook.is_leaving(),
            None => !self.placement.services.contains_key(&hook.group.hook),
        }
    }
}

impl<'a> Sequence<'a> {
    /// Lists the hosts that the site has given the service `name`, and that have yet to start its
    /// hook. `has_passed` tells whether the service has ever passed on any host.
    pub(super) fn list_arriving(
        &self,
        site: Site<'a>,
        name: &'a str,
        has_passed: bool,
    ) -> Vec<Peer<'a>> {
        let OrderRequest { fleet, query, .. } = self.request;
        let started = self.list_named(name);
        let load = to_load(site.name, name);
        let is_of_service = |change: &KeyChange| change.concerns_service(site.name, name);

        let mut peers = Vec::new();
        for host in site.placement.services.get(name).into_iter().flatten() {
            let has_started = started.iter().any(|hook| hook.host == host);
            if has_started || !fleet.reports.may_be_in_site(host, site.name) {
                continue;
            }

            let mut since = self.find_shared_change(host, is_of_service);
            if query.has_never_passed && (host == self.request.host || !has_passed) {
                since.get_or_insert(0);
            }
            let Some(since) = since else {
                continue;
            };

            let stage = fleet.find(&load, host).rate(since).stage;
            if !matches!(stage, HookStage::Applied | HookStage::Unchecked) {
                peers.push(Peer::new(name, host, stage));
            }
        }
        peers
    }

    /// Returns a wait while a successor is leaving a host, which the asking service may be about to
    /// lock out.
    pub(super) fn find_departure_wait(&self) -> Option<OrderWait> {
        let OrderRequest { fleet, query, .. } = self.request;
        let site = self.site?;
        let since = self.changes.last()?.since;
        let is_asker_or_successor = |name: &String| {
            *name == query.hook
                || self
                    .graph
                    .list_predecessors(name)
                    .contains(query.hook.as_str())
        };

        let leaving = fleet.list().find(|hook| {
            // A retirement that waits, as for a new host, may be waiting for the asking service.
            let is_free_successor = |order: &HookOrder| {
                order.wait.is_none() && order.after.iter().any(is_asker_or_successor)
            };
            hook.group.to_site() == Some(site.name)
                && hook.group.hook != query.hook
                && hook.is_leaving()
                && hook.order().is_some_and(is_free_successor)
                && hook.rate_files(since).stage.is_pending()
        })?;
        Some(self.wait_because(format!(
            "the service {} leaves {} first",
            leaving.group.hook, leaving.host
        )))
    }

    /// Returns whether the service `successor` should apply `undo` on its host before the asking hook does.
    pub(super) fn can_undo_first(
        &self,
        successor: &KnownHook<'_>,
        undo: &KeyChange,
        turns: &Queue<'_>,
    ) -> bool {
        // A host that never got the undone change has the old files, and may be down until this undo.
        let undone = undo
            .undoes
            .and_then(|id| self.request.history.find_change(id));
        // Count a turn from before the undo, because it may still pass.
        let newest = match successor.result().attempt {
            Some(attempt) if attempt <= undo.since && !successor.is_silent() => attempt,
            Some(_) | None => successor.applied_index(),
        };
        let has_undone_change = undone.is_none_or(|undone| newest > undone.since);

        // Its turn may need another instance, which only this undo can bring back.
        let blocker = turns.explain(successor.host, Some(successor.group));
        let is_stuck = blocker
            .is_some_and(|blocker| blocker.is_stuck && blocker.kind != ListedBlocker::PAUSED);

        // If only the newer files work on one host, the old ones need this undo on all hosts.
        let rollout = self.request.fleet.state.rollouts.get(successor.group);
        let mut participants = rollout
            .iter()
            .flat_map(|rollout| rollout.participants.values());
        let has_failed_first = participants.any(|participant| {
            participant.attempt.began.index > undo.since && participant.phase() == Phase::RolledBack
        });

        has_undone_change && !is_stuck && !has_failed_first
    }

    /// Returns whether `name` is a service of the asking hook's site, even one that is leaving.
    pub(super) fn is_of_own_site(&self, name: &str) -> bool {
        let Some(site) = self.site else {
            return false;
        };

        let report = self.request.fleet.reports.hosts.get(self.request.host);
        let local_key = report.and_then(|report| report.hook_keys.get(name));
        site.placement.services.contains_key(name)
            || local_key.is_some_and(|key| *key == layout::hook_key(site.name, name))
    }
}
