//! Checks that the `after` of each hook names existing hooks, and forms no cycle.

use std::collections::BTreeSet;

use oxetcd_fleet::hook_keys::to_hook_name;
use oxetcd_fleet::rollout::order::{OrderGraph, OrderedHook, describe_unknown};

use super::Checker;
use super::definitions::{Definition, HookChange};
use super::finding::{Finding, Place, Severity};

impl Checker<'_> {
    pub(super) fn check_order(&mut self, changed: &[HookChange<'_>]) {
        // An invalid hook is reported already, and would also look like a missing one.
        if changed.is_empty() || !changed.iter().all(HookChange::is_valid) {
            return;
        }

        let hooks = self.list_future_hooks();
        let mut graph = OrderGraph::default();
        for hook in &hooks {
            graph.add(&hook.name, &hook.after);
        }

        for change in changed {
            let name = to_hook_name(&change.key);
            let mut mistakes = Vec::new();
            let mut place = Place::new(&change.key, None);

            if let Some(definition) = &change.definition {
                place = definition.locate(None, "after");
                mistakes.extend(graph.describe_cycle(name));
                let names = definition.hook.after.iter();
                let unknown = names.filter(|name| !graph.has_hook(name));
                mistakes.extend(unknown.map(|name| describe_unknown(name)));
            }
            if !graph.has_hook(name)
                && let Some(later) = hooks
                    .iter()
                    .find(|hook| hook.after.iter().any(|other| other == name))
            {
                mistakes.push(format!(
                    "this removes the state hook {name}, but the hook {} names it in `after`; remove that name too",
                    later.name
                ));
            }

            for mistake in mistakes {
                let text = format!("{}: {mistake}", change.key);
                self.add(Finding::new(Severity::Error, text).at(place.clone()));
            }
        }
    }

    /// Lists the state hooks that hosts would run after the change.
    fn list_future_hooks(&self) -> BTreeSet<OrderedHook> {
        let groups = self.proposal.groups;
        let mut hooks = BTreeSet::new();

        for hook in groups.iter().flat_map(|group| &group.fleet_hooks) {
            let key = hook.key.as_deref();
            if !key.is_some_and(|key| self.is_changed(key) || self.wanted.contains_key(key)) {
                hooks.insert(hook.clone());
            }
        }

        for (&key, value) in &self.wanted {
            if groups.iter().any(|group| group.has_key(key))
                && let Ok(definition) = Definition::parse(self.proposal.wanted.api, key, value)
                && definition.hook.is_by_state()
            {
                hooks.insert(OrderedHook {
                    name: to_hook_name(key).to_owned(),
                    key: Some(key.to_owned()),
                    after: definition.hook.after,
                });
            }
        }
        hooks
    }
}
