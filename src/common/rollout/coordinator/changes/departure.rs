//! Decides whether a host may retire a service that its site has taken from it.
//!
//! A service that stays in the site must first pass on its new hosts, and keep its primary and enough
//! healthy instances.
//! A service that leaves the site must first leave the templates of its balancers.

use std::collections::BTreeSet;

use oxetcd_base::access::site_layout as layout;
use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::order::{OrderGraph, OrderWait};
use oxetcd_fleet::rollout::placement::Placement;
use oxetcd_fleet::rollout::{Cause, Group, HookStage};

use super::hooks::FleetHooks;
use super::sites::{find_last_changes, to_load};
use crate::coordinator::Queue;

/// The number of changes of a site's assignments that are searched for the one that has moved the service.
const CHANGES_MAX: usize = 1024;

/// A host's request to retire a service, with the state of the fleet.
pub struct Departure<'a> {
    pub fleet: FleetHooks<'a>,
    pub history: &'a dyn ChangeHistory,
    pub site: &'a str,
    pub service: &'a str,
    pub host: &'a str,
}

impl<'a> Departure<'a> {
    /// Returns why the host must keep the service for now.
    pub fn find_wait(&self, turns: &Queue<'a>) -> Option<OrderWait> {
        let reports = self.fleet.reports;
        let placement = match reports.sites.get(self.site) {
            Some(placement) if placement.excludes(self.service, self.host) => placement,
            Some(_) | None => {
                return Some(to_wait(
                    "no apply has taken it from this host".to_owned(),
                    false,
                ));
            }
        };
        if reports.is_incomplete {
            let reason = "the member does not have the reports of all hosts yet";
            return Some(to_wait(reason.to_owned(), false));
        }

        match placement.services.get(self.service) {
            Some(keepers) => self
                .check_new_hosts(turns, keepers)
                .or_else(|| self.check_instances(turns, keepers)),
            None => self.check_balancers(placement),
        }
    }

    /// Returns why the host must not restart the service's unit yet. Leaving hosts take no turns,
    /// so they restart in the order of their names.
    pub fn find_restart_wait(&self) -> Option<OrderWait> {
        let Self { site, service, .. } = *self;
        let placement = self.fleet.reports.sites.get(site)?;
        let (KeyChange { since, .. }, _) = self.find_move()?;
        let group = Group::of_service(site, service);

        for (name, host) in self.fleet.list_reported_services(site) {
            let comes_first =
                name == service && host.as_str() < self.host && placement.excludes(service, &host);
            if !comes_first {
                continue;
            }

            let stage = self.fleet.find(&group, &host).rate(since).stage;
            let hook = self.fleet.reports.hosts[&host].hooks.get(&group);
            let is_retiring = hook.is_some_and(|hook| hook.progress.order.is_retiring);
            if stage.is_failure() && is_retiring {
                let reason =
                    format!("{service} has failed to leave {host}; repair or drain that host");
                return Some(to_wait(reason, true));
            }
            if stage.is_unfinished() {
                return Some(to_wait(format!("{service} leaves {host} first"), false));
            }
        }
        None
    }

    /// Returns the first index of a failed change, if its automatic undo has taken the service away.
    pub fn find_undone_since(&self) -> Option<u64> {
        let (undo, _) = self.find_move()?;
        let failed = self.fleet.state.changes.get(&undo.undoes?)?;
        if failed.outcome.is_undone_automatically() {
            return Some(failed.since + 1);
        }
        None
    }

    /// Returns the first index of a change, if any undo of it has taken the service away.
    pub fn find_any_undone_since(&self) -> Option<u64> {
        let (undo, _) = self.find_move()?;
        Some(self.history.find_change(undo.undoes?)?.since + 1)
    }

    fn check_new_hosts(&self, turns: &Queue<'a>, keepers: &BTreeSet<String>) -> Option<OrderWait> {
        let Self { site, service, .. } = *self;
        let (KeyChange { since, .. }, new_hosts) = self.find_move()?;
        let group = Group::of_service(site, service);
        let load = to_load(site, service);

        let waits = new_hosts.intersection(keepers).filter_map(|host| {
            let hook = self.fleet.find(&group, host);
            let mut stage = hook.rate(since).stage;
            if stage == HookStage::Removed {
                stage = self.fleet.find(&load, host).rate(since).stage;
            }

            // A host that has passed may since have gone away, or be busy with a later change.
            let has_passed = hook.applied_index() > since
                && !matches!(stage, HookStage::Observing | HookStage::Failed);
            if has_passed || stage == HookStage::Drained || !self.fleet.reports.may_be_in_site(host, site) {
                return None;
            }

            // A host that gets the service back may still have its last healthy instance. Its turn
            // then waits for the instance here, which gets no repair, and so must go first.
            if turns.is_blocked_by_leaver(host, &group, self.host) {
                return None;
            }

            let reason = if stage.is_pending() {
                format!("{service} has not yet passed on its new host {host}")
            } else {
                format!("{service} does not run on its new host {host}; repair or drain that host, or undo the change")
            };
            Some(to_wait(reason, !stage.is_pending()))
        });
        waits.max_by_key(|wait| wait.is_stuck)
    }

    /// Returns the change that has taken the service from the host, and the hosts that have gained it.
    fn find_move(&self) -> Option<(KeyChange, BTreeSet<String>)> {
        let key = layout::assignments_key(self.site);
        let changes = self.history.list_changes(0);
        let of_assignments = changes.filter(|change| change.keys.contains_key(&key));

        for change in of_assignments.take(CHANGES_MAX) {
            let mut moves = self.history.list_reassignments(change.id);
            moves.retain(|moved| moved.site == self.site && moved.service == self.service);
            if moves.iter().any(|moved| moved.host == self.host) {
                let gains = moves.into_iter().filter(|moved| moved.is_gain);
                return Some((change, gains.map(|moved| moved.host).collect()));
            }
        }
        None
    }

    fn check_instances(&self, turns: &Queue<'a>, keepers: &BTreeSet<String>) -> Option<OrderWait> {
        let Self {
            site,
            service,
            host,
            ..
        } = *self;
        let prefix = layout::instances_prefix(site, service);
        let to_key = |name: &str| format!("{}/{name}", prefix.trim_start_matches('/'));
        if self.find_move().is_some_and(|(change, _)| change.is_forced) {
            return None;
        }

        // A retirement may leave the unit running, so nothing would fail over from the primary.
        let Some(required) = turns.find_unmet_minimum(host, &to_key(host), keepers) else {
            let reason = format!(
                "{host} has the primary of {service}; switch over, or stop the service there to accept the outage"
            );
            let is_primary = turns.is_serving_primary(host, &to_key(host));
            return is_primary.then(|| to_wait(reason, true));
        };

        // An open change may still bring up an instance, unless its hosts have all given up.
        let state = self.fleet.state;
        let group = Group::of_service(site, service);
        let hopeful = keepers.iter().filter(|keeper| {
            let hook = self.fleet.find(&group, keeper);
            let instance = state.instance(keeper, &to_key(keeper));
            let is_working = instance.is_some_and(|instance| instance.health.may_be_working());
            let is_changing = state.list_changes_in_progress().any(|(_, change)| {
                change.covers(&group) && hook.rate(change.since).stage.is_pending()
            });
            (is_working || is_changing) && !state.has_drain(keeper, Cause::Operator)
        });

        let need = if required > 1 {
            format!("{service} needs {required} healthy instances on its other hosts")
        } else {
            format!("{host} has the last healthy instance of {service}")
        };
        let reason = format!(
            "{need}; repair or add an instance, or give the service back to {host}, or stop it there to accept the outage"
        );
        Some(to_wait(reason, hopeful.count() < required))
    }

    fn check_balancers(&self, placement: &Placement) -> Option<OrderWait> {
        let Self { site, service, .. } = *self;
        let own = layout::instances_prefix(site, service);

        let mut balancers = Vec::new();
        for (name, host) in self.fleet.list_reported_services(site) {
            let report = &self.fleet.reports.hosts[&host];
            let group = Group::of_service(site, &name);
            let is_away = report.is_silent || self.fleet.state.has_drain(&host, Cause::Operator);
            if !is_away && let Some(hook) = report.hooks.get(&group) {
                balancers.push(PlacedService {
                    prefix: layout::instances_prefix(site, &name),
                    backends: &hook.progress.order.backends,
                    group,
                    host,
                });
            }
        }

        // Leaving services that list each other must not wait for each other.
        let mut leaving = OrderGraph::default();
        for balancer in &balancers {
            if !placement.services.contains_key(&balancer.group.hook) {
                leaving.add(&balancer.prefix, balancer.backends);
            }
        }
        let used = leaving.list_predecessors(&own);
        let PlacedService { group, host, .. } = balancers.iter().find(|balancer| {
            let is_in_cycle =
                leaving.has_hook(&balancer.prefix) && used.contains(balancer.prefix.as_str());
            balancer.backends.contains(&own) && !is_in_cycle
        })?;

        let last_changes = find_last_changes(self.history, site, placement);
        let since = last_changes.get(&group.hook).copied();
        let since = since.or_else(|| self.find_move().map(|(change, _)| change.since));
        let stage = self.fleet.find(group, host).rate(since.unwrap_or(0)).stage;
        let reason = format!(
            "{} on {host} still lists the backends of {service}",
            group.hook
        );
        Some(to_wait(reason, stage.is_failure()))
    }
}

/// A service on one host, with the prefixes of its own instances and of those that it lists.
struct PlacedService<'a> {
    group: Group,
    host: String,
    prefix: String,
    backends: &'a [String],
}

fn to_wait(reason: String, is_stuck: bool) -> OrderWait {
    OrderWait {
        reason,
        is_stuck,
        ..OrderWait::default()
    }
}
