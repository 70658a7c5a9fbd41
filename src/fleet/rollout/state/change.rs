//! The record of a change of keys: the hooks that it waits for, and its outcome.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::fleet::rollout::{ChangeOutcome, Group, HookResult};

/// The progress and outcome of a key change that at least one hook watches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ChangeRecord {
    /// The keyspace's index just before the change. Every consistent snapshot at a higher index contains the change.
    pub(crate) since: u64,
    /// Whether the change is an ordinary write, as opposed to an apply or an undo.
    pub(crate) is_write: bool,
    pub(crate) undo_on_failure: bool,
    /// Whether the cluster was restored from a backup during the change. If so, a hook's failure
    /// may be due to writes that the restore lost.
    pub(crate) was_restored: bool,
    /// The ID of the earlier change that this change undoes.
    pub(crate) undoes: Option<u64>,
    /// The ID of the later change that undid this change.
    pub(crate) undone_by: Option<u64>,
    pub(crate) covered: Vec<CoveredHooks>,
    /// Whether `covered` may be missing hooks, because the leader had not yet received every host's report.
    pub(crate) lacks_reports: bool,
    pub(crate) replacement: Option<Replacement>,
    pub(crate) outcome: ChangeOutcome,
    /// The hooks that had not applied the change when its outcome became final.
    pub(crate) exceptions: Vec<HookResult>,
}

/// The hosts on which one hook must apply a change for the change to succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CoveredHooks {
    pub(crate) group: Group,
    pub(crate) hosts: BTreeSet<String>,
    /// For each host that was already failing before the change, the index of the keys that it failed to apply.
    pub(crate) earlier_failures: BTreeMap<String, u64>,
    pub(crate) trial: Trial,
}

/// Whether a hook has tried a change's values, and with what result. This helps decide the outcome
/// if a later change overwrites those values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Trial {
    Untried,
    Running { host: String },
    Passed,
    Abandoned,
}

/// A record that a change's value was overwritten by a later change before its rollout had
/// finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Replacement {
    pub(crate) id: u64,
    /// The last index at which the keys still held every value that the earlier change had written.
    pub(crate) since: u64,
    /// Whether the later change restored a key to the value that it had before the replaced change.
    pub(crate) is_reversal: bool,
}

impl ChangeRecord {
    pub(crate) fn is_in_progress(&self) -> bool {
        self.outcome == ChangeOutcome::InProgress
    }

    /// Returns whether the store at `index` includes this change, and no later change has
    /// overwritten any of its values by then.
    pub(crate) fn has_values_at(&self, index: u64) -> bool {
        index > self.since && self.replacement.is_none_or(|later| index <= later.since)
    }

    pub(crate) fn covers(&self, group: &Group) -> bool {
        self.covered.iter().any(|hooks| hooks.group == *group)
    }

    /// Lists the hooks that must apply this change, as (group, host) pairs.
    pub(crate) fn list_hooks(&self) -> impl Iterator<Item = (&Group, &String)> {
        self.covered
            .iter()
            .flat_map(|hooks| hooks.hosts.iter().map(|host| (&hooks.group, host)))
    }

    /// Adds the hook `group` on `host` to the hooks that must apply this change.
    pub(crate) fn cover(&mut self, group: &Group, host: &str) {
        match self
            .covered
            .binary_search_by(|hooks| hooks.group.cmp(group))
        {
            Ok(position) => {
                self.covered[position].hosts.insert(host.to_owned());
            }
            Err(position) => {
                let hooks = CoveredHooks {
                    group: group.clone(),
                    hosts: BTreeSet::from([host.to_owned()]),
                    earlier_failures: BTreeMap::new(),
                    trial: Trial::Untried,
                };
                self.covered.insert(position, hooks);
            }
        }
    }
}
