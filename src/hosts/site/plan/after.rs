//! Finds the services that wait for others because of their setting `after`.

use std::collections::BTreeSet;

use oxetcd_base::util::plural::join_names;
use oxetcd_fleet::rollout::order::OrderGraph;

use super::model::{Action, ServiceChange};
use super::order::Transition;

impl Transition<'_> {
    /// Describes each service that changes on a host, and must first wait for other services or for its canary.
    pub(super) fn list_order_waits(&self) -> Vec<String> {
        let mut graph = OrderGraph::default();
        for (name, service) in &self.new.services {
            if let Some(hook) = service.hooks.first() {
                graph.add(name, &hook.after);
            }
        }

        let mut waits = Vec::new();
        for (name, service) in &self.new.services {
            let mut changes = Vec::from_iter(self.changes);
            changes
                .retain(|change| change.service == *name && change.effect.action != Action::Remove);

            let mut awaited = graph.list_predecessors(name);
            awaited.retain(|earlier| changes.iter().any(|change| self.awaits(change, earlier)));
            if !awaited.is_empty() {
                waits.push(format!("{name} begins after {}", join_names(awaited)));
            }
            if !changes.is_empty() {
                waits.extend(self.list_departure_waits(name, &graph));
                waits.extend(self.describe_batches(service));
            }
        }
        waits
    }

    /// Describes the hosts that a later service leaves before the service `name` begins.
    fn list_departure_waits(&self, name: &str, graph: &OrderGraph<'_>) -> Vec<String> {
        let is_ordered =
            |earlier: &String| earlier == name || graph.list_predecessors(earlier).contains(name);

        let mut waits = Vec::new();
        for change in self.changes {
            let later = &change.service;
            let mut others = self.changes.iter().filter(|other| other.service == *later);
            let is_moving = others.any(|other| other.effect.action == Action::Add);
            if change.effect.action != Action::Remove || is_moving || later == name {
                continue;
            }

            let hook = self
                .old
                .services
                .get(later)
                .and_then(|old| old.hooks.first());
            if hook.is_some_and(|hook| hook.after.iter().any(is_ordered)) {
                let hosts = join_names(change.hosts.iter().map(String::as_str));
                waits.push(format!("{name} begins after {later} has left {hosts}"));
            }
        }
        waits
    }

    /// Returns whether the service `earlier` has work that `change` must follow.
    fn awaits(&self, change: &ServiceChange, earlier: &str) -> bool {
        let Some(new) = self.new.services.get(earlier) else {
            return false;
        };

        let mut working = BTreeSet::new();
        for other in self.changes {
            if other.service == earlier && other.effect.action != Action::Remove {
                working.extend(&other.hosts);
            }
        }

        // A host that joins changes no key of its services, so only that host waits for them.
        let old = self.old.services.get(earlier);
        let is_edited = old.is_none_or(|old| old.keys != new.keys || old.hosts.is_empty());
        let shares_host = change.hosts.iter().any(|host| working.contains(host));
        !working.is_empty() && (is_edited || shares_host)
    }
}
