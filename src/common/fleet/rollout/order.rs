//! The messages and the graph of the hook setting `after`.
//!
//! A hook's *predecessors* are the hooks that it names in `after`, and their predecessors. Its
//! *successors* are the hooks that have it as a predecessor.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

use super::{HookStage, KeyScope, MinHealthy};

/// A hook's place in the order, as its host reports it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HookOrder {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// The `after` of the previous version, while the files of that version are still in place.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub was_after: Vec<String>,
    /// The prefixes of the instances that a site's hook lists with `backends()`, in its present or
    /// its passed version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backends: Vec<String>,
    #[serde(skip_serializing_if = "Not::not")]
    pub prunes: bool,
    /// Whether the hook was removed, and is only reported until its retirement ends.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_retiring: bool,
    /// Whether the hook has deferred removals, and has not completed them.
    #[serde(skip_serializing_if = "Not::not")]
    pub owes_removals: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<OrderWait>,
}

/// The wait of one hook for another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OrderWait {
    /// The store index of the keys that the waiting hook has rendered.
    pub index: u64,
    pub reason: String,
    /// Whether the wait lasts until a repair or another change.
    pub is_stuck: bool,
    /// Whether the hook waits for its successors, which therefore must not wait for it.
    pub has_yielded: bool,
    /// Whether the hook only waits, for a few seconds, until all hosts have looked for foreign files.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_for_survey: bool,
}

/// A hook's request for permission to apply its keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OrderQuery {
    pub hook: String,
    pub scope: KeyScope,
    pub order: HookOrder,
    /// The store index of the keys that the hook last applied, or 0 if that is unknown.
    pub applied: u64,
    /// The store index of the keys that the hook has rendered.
    pub index: u64,
    pub has_never_passed: bool,
    /// Whether the hook has an untried local edit.
    pub is_edited: bool,
    pub has_new_paths: bool,
    pub has_removals: bool,
    /// Whether the hook is a site's balancer that needs a turn, and follows its backends until then.
    #[serde(skip_serializing_if = "Not::not")]
    pub can_await_backends: bool,
    /// Whether the hook is a site's, needs a turn, and lets all hosts look for foreign files first.
    #[serde(skip_serializing_if = "Not::not")]
    pub awaits_survey: bool,
    /// Whether the hook would give up a turn that it holds, in order to wait. Otherwise the holder of a
    /// turn does not wait.
    #[serde(skip_serializing_if = "Not::not")]
    pub can_return_turn: bool,
    /// The direct predecessors in the hook's own process. No report is as recent as these stages.
    pub local_predecessors: BTreeMap<String, HookStage>,
    /// The direct successors in the hook's own process.
    pub local_successors: BTreeMap<String, HookStage>,
    /// If set, the query asks only whether the host's instances can be spared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retirement: Option<RetirementQuery>,
}

/// The services that a host takes down for good when it retires a hook.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RetirementQuery {
    pub api: Api,
    /// The first key that the hook watched.
    pub key: String,
    /// The names of the services, or `None` for all services of the host.
    pub services: Option<Vec<String>>,
    pub min_healthy: Option<MinHealthy>,
    /// The key of the hook's definition, if that was deleted.
    pub deleted_key: Option<String>,
    /// Whether the host restarts a unit that outlasts the service of a site.
    #[serde(skip_serializing_if = "Not::not")]
    pub restarts: bool,
}

/// The response to an [`OrderQuery`]. The default lets the hook do everything at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Clearance {
    /// The reason why the hook must not begin.
    pub wait: Option<OrderWait>,
    /// Whether the hook holds a turn, which it must return before it waits.
    #[serde(skip_serializing_if = "Not::not")]
    pub must_return_turn: bool,
    /// The reason why the hook must keep the paths that it would prune.
    pub removal_wait: Option<OrderWait>,
    /// A cycle or an unknown name in the hook's `after`.
    pub mistake: Option<OrderWait>,
    /// The reason why the hook begins out of order.
    pub warning: Option<String>,
    /// The number of hosts that report. Hooks in a larger fleet poll less often.
    pub hosts: u32,
    /// The first index of the failed change whose automatic undo takes a site's service from the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone_since: Option<u64>,
    /// The same for a manual undo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manually_undone_since: Option<u64>,
}

/// A state hook that some host runs, for checking the `after` of a change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OrderedHook {
    pub name: String,
    /// The key of its definition, if it has one that the caller may read.
    pub key: Option<String>,
    pub after: Vec<String>,
}

/// The names of hooks, each with the names in its `after`.
#[derive(Clone, Debug, Default)]
pub struct OrderGraph<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl OrderWait {
    /// Returns a wait that ends by itself, of a hook that has rendered the keys at `index`.
    pub fn new(index: u64, reason: String) -> Self {
        Self {
            index,
            reason,
            ..Self::default()
        }
    }
}

impl OrderQuery {
    /// Returns whether the hook may have to wait because of `after` or its removals. `reported` has
    /// the orders of the fleet's hooks.
    pub fn is_ordered<'a>(&self, mut reported: impl Iterator<Item = &'a HookOrder>) -> bool {
        self.order.has_predecessors()
            || self.has_removals
            || reported.any(|order| order.names(&self.hook))
    }
}

impl HookOrder {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn has_predecessors(&self) -> bool {
        !self.after.is_empty() || !self.was_after.is_empty()
    }

    /// Returns whether the present or the previous version names `hook` in `after`.
    pub fn names(&self, hook: &str) -> bool {
        let mut names = self.after.iter().chain(&self.was_after);
        names.any(|name| name == hook)
    }
}

impl<'a> OrderGraph<'a> {
    pub fn add(&mut self, hook: &'a str, after: impl IntoIterator<Item = &'a String>) {
        let names = after.into_iter().map(String::as_str);
        self.0.entry(hook).or_default().extend(names);
    }

    /// Adds those names of `after` that close no cycle.
    pub fn add_acyclic(&mut self, hook: &'a str, after: &'a [String]) {
        for name in after {
            if name != hook && !self.list_predecessors(name).contains(hook) {
                self.0.entry(hook).or_default().insert(name);
            }
        }
    }

    pub fn has_hook(&self, hook: &str) -> bool {
        self.0.contains_key(hook)
    }

    pub fn list_predecessors(&self, hook: &str) -> BTreeSet<&'a str> {
        self.search(hook).into_keys().collect()
    }

    pub fn list_successors(&self, hook: &str) -> BTreeSet<&'a str> {
        let mut reversed = Self::default();
        for (&later, names) in &self.0 {
            for &earlier in names {
                reversed.0.entry(earlier).or_default().insert(later);
            }
        }
        reversed.list_predecessors(hook)
    }

    /// Returns an error message if `hook` is its own predecessor.
    pub fn describe_cycle(&self, hook: &str) -> Option<String> {
        let names = self.find_chain(hook, hook)?;
        Some(format!(
            "`after` forms a cycle ({}); remove one of these names",
            names.join(" after ")
        ))
    }

    /// Returns the hooks from `later` to its predecessor `earlier`, each of which names the next one.
    pub fn find_chain(&self, later: &str, earlier: &str) -> Option<Vec<&'a str>> {
        let named_by = self.search(later);
        let (&last, mut next) = named_by.get_key_value(earlier)?;

        let mut chain = vec![last, *next];
        while *next != later {
            next = &named_by[next];
            chain.push(*next);
        }
        chain.reverse();
        Some(chain)
    }

    /// Maps each predecessor of `hook` to the hook through which the search has reached it.
    fn search(&self, hook: &str) -> BTreeMap<&'a str, &'a str> {
        let mut named_by = BTreeMap::new();
        let mut open = Vec::from_iter(self.0.get_key_value(hook));

        while let Some((&later, names)) = open.pop() {
            for &name in names {
                named_by.entry(name).or_insert_with(|| {
                    open.extend(self.0.get_key_value(name));
                    later
                });
            }
        }
        named_by
    }
}

/// Returns the error message for a name in `after` that matches no hook.
pub fn describe_unknown(name: &str) -> String {
    format!(
        "`after` names {name}, but no host runs a state hook of that name; correct the name, or add that hook"
    )
}
