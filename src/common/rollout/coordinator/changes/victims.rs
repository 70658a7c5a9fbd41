//! Finds the services that one hook of a change has broken, although they belong to another hook.
//!
//! The turn of such a *victim* finds it already down, so its rollout blames the host. But it was healthy
//! when the change began, so it counts against that change. A victim is either a part of the change, or
//! comes `after` one.

use std::collections::BTreeSet;

use oxetcd_fleet::hook_source::SOURCE_NAME;
use oxetcd_fleet::rollout::Group;
use oxetcd_fleet::rollout::order::OrderGraph;
use oxetcd_fleet::rollout::state::{ChangeRecord, ExposedHooks, Health, SetAside};

use super::hooks::{FleetHooks, KnownHook};
use crate::coordinator::observations::Observations;

/// A hook whose service was healthy when a change began, and is down after another hook has acted.
pub(super) struct Victim<'a> {
    pub(super) hook: KnownHook<'a>,
    pub(super) reason: String,
    /// Whether the hook's own turn has failed too. Otherwise the service may still recover by itself.
    pub(super) has_failed_turn: bool,
}

impl<'a> FleetHooks<'a> {
    /// Lists the healthy hooks that other hooks of a new change could break.
    pub(super) fn list_exposed(
        self,
        change: &ChangeRecord,
        observed: &Observations<'_>,
    ) -> Vec<ExposedHooks> {
        // One faulty host must not fail a recovery.
        if change.undoes.is_some() {
            return Vec::new();
        }

        let mut exposed = Vec::new();
        for (group, rollout) in &self.state.rollouts {
            if !self.is_exposed_to(change, group) {
                continue;
            }

            let hosts = rollout.participants.keys();
            let healthy = hosts.filter(|host| self.find(group, host).is_steady(observed));
            exposed.push(ExposedHooks {
                group: group.clone(),
                hosts: healthy.cloned().collect(),
            });
        }
        exposed.retain(|hooks| !hooks.hosts.is_empty());
        exposed
    }

    /// Returns whether `change` affects another hook than `group`, and either `group` too or one of its predecessors.
    fn is_exposed_to(self, change: &ChangeRecord, group: &Group) -> bool {
        let groups = change.covered.iter().map(|covered| &covered.group);
        let mut others = groups.filter(|other| is_other_hook(other, group));
        if change.covers(group) {
            return others.next().is_some();
        }

        let predecessors = self.list_predecessors(group);
        others.any(|other| {
            other.to_site() == group.to_site() && predecessors.contains(other.hook.as_str())
        })
    }

    fn list_predecessors(self, group: &Group) -> BTreeSet<&'a str> {
        let mut graph = OrderGraph::default();
        for (other, hook) in self.reports.hosts.values().flat_map(|report| &report.hooks) {
            if hook.is_trusted && other.to_site() == group.to_site() {
                graph.add(&other.hook, &hook.progress.order.after);
            }
        }
        graph.list_predecessors(&group.hook)
    }

    /// Lists the victims of `change`. A service may be down while one that it needs restarts, so it
    /// is no victim during the turn of another hook.
    pub(super) fn list_victims(self, change: &'a ChangeRecord) -> Vec<Victim<'a>> {
        let mut victims = Vec::new();

        for ExposedHooks { group, hosts } in &change.exposed {
            let hooks = hosts.iter().map(|host| self.find(group, host));
            let down = Vec::from_iter(hooks.filter_map(|hook| hook.to_victim(change)));
            if !down.is_empty() && self.have_others_acted(change, group) {
                victims.extend(down);
            }
        }
        victims
    }

    /// Returns whether a hook other than `group` has applied `change`, and none is applying it now.
    fn have_others_acted(self, change: &'a ChangeRecord, group: &Group) -> bool {
        let others = change
            .list_hooks()
            .filter(|(other, _)| is_other_hook(other, group))
            .map(|(other, host)| self.find(other, host));
        let results = Vec::from_iter(others.map(|hook| hook.result()));

        results.iter().any(|result| result.applied > change.since)
            && results.iter().all(|result| result.attempt.is_none())
    }
}

impl<'a> KnownHook<'a> {
    /// Returns whether the hook has instances, and none shows any sign of a fault.
    fn is_steady(&self, observed: &Observations<'_>) -> bool {
        let Some(participant) = self.participant() else {
            return false;
        };
        let report = observed.hosts.get(self.host);
        let has_crashed = |key: &str| {
            let announcer = report.and_then(|report| report.service(key));
            announcer.is_some_and(|announcer| announcer.is_recovering)
        };

        let state = self.fleet.state;
        let mut instances = state.affected_instances(self.host, &participant.hook);
        participant.failure().is_none()
            && !participant.is_losing_service()
            && instances.clone().next().is_some()
            && instances.all(|(key, instance)| instance.health.is_passing() && !has_crashed(key))
    }

    fn to_victim(self, change: &ChangeRecord) -> Option<Victim<'a>> {
        let state = self.fleet.state;
        let participant = self.participant()?;
        if state.is_absent(self.host) || self.is_silent() || self.is_leaving() {
            return None;
        }
        let mut instances = state.affected_instances(self.host, &participant.hook);

        if let Some(failure) = participant.failure() {
            let was_excused = matches!(
                failure.set_aside,
                Some(SetAside::WasDown | SetAside::SharedFailure)
            );
            let is_down = !instances.all(|(_, instance)| instance.health.is_passing());
            let is_victim =
                was_excused && is_down && change.has_values_at(participant.attempt.view.index);
            return is_victim.then(|| Victim {
                hook: self,
                reason: failure.reason.clone(),
                has_failed_turn: true,
            });
        }

        // The hook's own part of the change may be what the service needs.
        let awaits_turn =
            change.covers_host(self.group, self.host) && self.applied_index() <= change.since;
        if awaits_turn || participant.is_changing() {
            return None;
        }

        let (key, _) = instances.find(|(key, instance)| {
            instance.health == Health::Failed && !participant.installed.former_roles.contains(*key)
        })?;
        Some(Victim {
            hook: self,
            reason: format!("/{key} was healthy when the change began, and is down"),
            has_failed_turn: false,
        })
    }
}

/// Returns whether `other` is a hook with a command of its own, and is not `group`.
fn is_other_hook(other: &Group, group: &Group) -> bool {
    other != group && other.hook != SOURCE_NAME
}
