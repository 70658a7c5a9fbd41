//! The replicated state of a key change: which hooks must apply the change, and its outcome.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::rollout::{ChangeOutcome, ChangeProgress, Group, HookResult, HookStage};

/// The progress and outcome of a change to keys. Recorded only if some hook watches those keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeRecord {
    /// The v2 index or v3 revision just before the change. Any consistent read at a higher index
    /// includes the change. A restore raises it past the writes that were lost.
    pub since: u64,
    /// Whether the change came from an ordinary write, rather than from an `apply` or an undo
    /// (manual or automatic).
    pub is_write: bool,
    /// The digest of the names of the keys, if the change is an ordinary write.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys_digest: Option<u64>,
    pub undo_on_failure: bool,
    /// The host that tries the change before the other healthy hosts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first: Option<String>,
    /// The rollouts in which the other hosts still wait for `first`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub awaiting_first: BTreeSet<Group>,
    /// Whether the cluster was restored from a backup during the change. If so, a hook's failure
    /// may be due to writes that the restore lost.
    pub was_restored: bool,
    /// The ID of the earlier change that this change undoes.
    pub undoes: Option<u64>,
    /// The ID of the later change that undid this change.
    pub undone_by: Option<u64>,
    pub covered: Vec<CoveredHooks>,
    /// The hooks whose services were healthy when the change began, and that its other hooks could
    /// break. The list is dropped when the outcome becomes final.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exposed: Vec<ExposedHooks>,
    /// Whether the list of affected hooks (`covered`) may be incomplete. True if the leader built
    /// the list before it had received every host's report.
    pub lacks_reports: bool,
    pub replacement: Option<Replacement>,
    pub outcome: ChangeOutcome,
    /// The revision of the records at which the outcome became final. A stored record may lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<u64>,
    /// The hooks that had not applied the change when its outcome became final.
    pub exceptions: Vec<HookResult>,
}

/// One hook, and the hosts on which it must apply a change before the change counts as successful.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoveredHooks {
    pub group: Group,
    pub hosts: BTreeSet<String>,
    /// The hosts that were already failing before the change. Each maps to the store index of the
    /// keys that the host failed to apply.
    pub earlier_failures: BTreeMap<String, u64>,
    pub trial: TrialState,
    /// The value of [`HookResult::changed`] for each host, once the outcome is final.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub changed: BTreeMap<String, bool>,
}

/// One hook, and the hosts on which its services were healthy when a change began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExposedHooks {
    pub group: Group,
    pub hosts: BTreeSet<String>,
}

/// The progress of one hook in applying a change. It is stored so that the change's outcome can
/// still be decided after its keys have been overwritten.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum TrialState {
    Untried,
    Running { host: String },
    Passed,
    Abandoned,
}

/// A later change that overwrote some values of an earlier change while the earlier change was
/// still rolling out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    pub id: u64,
    /// The last store index at which all values of the earlier change were still in place.
    pub since: u64,
    /// Whether the later change reverted a key, by restoring the value that the earlier change had
    /// overwritten.
    pub is_reversal: bool,
}

impl ChangeRecord {
    pub fn is_in_progress(&self) -> bool {
        self.outcome == ChangeOutcome::InProgress
    }

    /// Returns whether all values of this change were in place at store index `index`: already
    /// written, and not yet overwritten.
    pub fn has_values_at(&self, index: u64) -> bool {
        index > self.since && self.replacement.is_none_or(|later| index <= later.since)
    }

    /// Records a restore from backup that has lost the writes up to `last_lost`. Those writes may
    /// have replaced this change, so a host's success with them proves nothing.
    pub fn recover(&mut self, last_lost: u64) {
        self.was_restored = true;
        self.since = self.since.max(last_lost);
        self.exposed.clear();
    }

    /// Lists the hooks that have failed with this change, or could not try it.
    pub fn list_failures(&self) -> impl Iterator<Item = &HookResult> {
        self.exceptions.iter().filter(|result| {
            matches!(
                result.stage,
                HookStage::Failed | HookStage::RollingBack | HookStage::Unable
            )
        })
    }

    pub fn covers(&self, group: &Group) -> bool {
        self.covered.iter().any(|hooks| hooks.group == *group)
    }

    pub fn covers_host(&self, group: &Group, host: &str) -> bool {
        let mut covered = self.covered.iter();
        covered.any(|hooks| hooks.group == *group && hooks.hosts.contains(host))
    }

    /// Lists the hooks that must apply this change, each with the name of its host. A `Group`
    /// identifies a hook by its name and watched key.
    pub fn list_hooks(&self) -> impl Iterator<Item = (&Group, &String)> {
        self.covered
            .iter()
            .flat_map(|hooks| hooks.hosts.iter().map(|host| (&hooks.group, host)))
    }

    /// Returns the outcome, with each hook's result as it was when the outcome became final.
    pub fn to_final_progress(&self) -> ChangeProgress {
        let mut results = BTreeMap::new();

        for covered in &self.covered {
            let group = &covered.group;
            for host in &covered.hosts {
                let applied = HookResult {
                    host: host.clone(),
                    group: group.clone(),
                    stage: HookStage::Applied,
                    phase: None,
                    reason: None,
                    changed: covered.changed.get(host).copied(),
                };
                results.insert((group, host), applied);
            }
        }
        for exception in &self.exceptions {
            results.insert((&exception.group, &exception.host), exception.clone());
        }

        ChangeProgress {
            outcome: Some(self.outcome.clone()),
            undone_by: self.undone_by,
            hooks: results.into_values().collect(),
            ..ChangeProgress::default()
        }
    }

    /// Adds a hook on `host` to the hooks that must apply this change. `group` identifies the hook
    /// by its name and key.
    pub fn cover(&mut self, group: &Group, host: &str) {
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
                    trial: TrialState::Untried,
                    changed: BTreeMap::new(),
                };
                self.covered.insert(position, hooks);
            }
        }
    }
}
