//! The outcome of a key change: whether the hooks have applied it. These types are used both in the
//! replicated state and in API responses.

use std::collections::BTreeSet;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;
use oxetcd_base::util::plural::join_names;

use super::{Group, Phase};

/// The outcome of a change. Every outcome other than `InProgress` is final.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "kind",
    rename_all = "kebab-case",
    rename_all_fields = "camelCase"
)]
pub enum ChangeOutcome {
    #[default]
    InProgress,
    Succeeded,
    Failed {
        /// The possible causes of the failure. This change is not always among them, because a hook
        /// can fail for an unrelated reason.
        suspects: Vec<Suspect>,
        undo: AutomaticUndo,
    },
    /// The later change with ID `by` overwrote some of this change's values before all hooks had applied them.
    Superseded {
        by: u64,
        result: Supersession,
    },
}

/// A possible cause of a hook's failure: a key change, or an edit of the hook itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Suspect {
    Change {
        id: u64,
    },
    /// A change at or below `key` that is not recorded in the change history. `key` is one of the
    /// hook's watched keys.
    UntrackedKey {
        key: String,
    },
    /// The hook on this host is new, or its file or one of its local templates was edited.
    HookFile {
        host: String,
    },
}

/// The result of `--undo-on-failure` for a failed change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum AutomaticUndo {
    NotRequested,
    Done,
    /// The change was not undone. `reason` completes the sentence "... was not undone because".
    Declined {
        reason: String,
    },
}

/// The result of a change whose values were overwritten by a later change before all hooks had
/// applied them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Supersession {
    /// The hooks applied the later change's values. A client that waits for the superseded change
    /// gets the later change's result.
    LaterApplied,
    /// A hook failed with the later change's values.
    LaterFailed,
    /// The later change restored a key to the value that it had before the superseded change.
    Reverted,
    /// A hook attempted to apply the superseded change's values, but never succeeded with them.
    NeverPassed,
}

/// The progress of one host's hook in applying a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HookStage {
    /// The hook has not seen the change yet, or is waiting for its turn.
    Waiting,
    Changing,
    /// The hook has applied the change, but its services are not yet known to be healthy.
    Observing,
    RollingBack,
    Applied,
    Failed,
    /// The hook is not allowed to apply the change, because a failure on another host has halted
    /// the rollout.
    Halted,
    /// The hook cannot attempt the change, for example because it is not running.
    Unable,
    Drained,
    Silent,
    Removed,
    /// The host does not report the hook's progress, because its release is too old.
    Unchecked,
}

/// One host's hook, and how far it has got in applying a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HookResult {
    pub host: String,
    /// The hook's name and the first key that it watches.
    #[serde(flatten)]
    pub group: Group,
    pub stage: HookStage,
    /// The host's rollout phase, if the hook uses a rollout. After a failure, it shows the state of the
    /// rollback, and a query about one change then has it for any hook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<Phase>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Whether the change has altered the host. Known only for a hook that has applied it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<bool>,
}

/// A query for the progress of hooks. It selects the hooks that `change` affects or, if `change` is
/// `None`, all state hooks under `prefixes`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ProgressQuery {
    pub change: Option<u64>,
    pub api: Api,
    /// The keys or prefixes that select the hooks to report on. The caller needs read permission
    /// for every entry.
    pub prefixes: Vec<String>,
}

/// The response to a [`ProgressQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ChangeProgress {
    /// The outcome of the queried change. `None` if no hook watches a changed key, or if the query
    /// asked about key prefixes instead of one change.
    pub outcome: Option<ChangeOutcome>,
    /// The ID of the later change that undid the queried change.
    pub undone_by: Option<u64>,
    /// The progress of each hook. Once the change's outcome is final, this shows the recorded
    /// results instead of the live state.
    pub hooks: Vec<HookResult>,
    pub is_rolling_back: bool,
    /// The queried prefixes that no hook watches.
    ///
    /// If the query is about one change, only the keys of that change are considered. A prefix that
    /// contains none of these keys is not listed.
    pub unwatched: Vec<String>,
    /// The queried prefixes that no hook watches as a key, although a hook watches keys below them.
    /// Empty if the query is about one change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub watched_below: Vec<String>,
    /// The IDs of the changes in progress below the queried prefixes, oldest first. Empty if the
    /// query is about one change instead of prefixes.
    pub in_progress: Vec<u64>,
    /// The unfinished hooks, without those that have applied the last change below the queried
    /// prefixes. `None` if the query is about one change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lagging: Option<Vec<HookResult>>,
    /// The services of sites that have never applied their last change, or are leaving. Unlike
    /// `lagging`, it omits a hook that only checks its files again, as after a boot.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub behind: Vec<HookResult>,
    /// The ID of the last change of any keys.
    pub last_change: u64,
    /// The present index of the keyspace. Set only if the query is about prefixes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The lowest index that the pending hooks without `rollout` have applied, if there are any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_index: Option<u64>,
    /// Whether `hooks` may be incomplete because the member is missing host reports, for example just after it has started.
    #[serde(skip_serializing_if = "Not::not")]
    pub lacks_reports: bool,
    /// The paths that the queried change has left behind, if it is an undo that has succeeded or failed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub leftovers: Vec<UndoLeftover>,
    /// Whether a host has more leftovers than its report takes.
    #[serde(skip_serializing_if = "Not::not")]
    pub lacks_leftovers: bool,
    /// Whether a host that has applied the undo has not yet reported its leftovers.
    #[serde(skip_serializing_if = "Not::not")]
    pub awaits_leftovers: bool,
    /// Whether a host that has applied the queried change has not yet reported what it has done.
    #[serde(skip_serializing_if = "Not::not")]
    pub awaits_effects: bool,
    /// The hosts that have applied the queried change, but on which a unit of the hook had then crashed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub crashed_on: BTreeSet<String>,
}

/// A path that an undo has neither removed nor restored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UndoLeftover {
    pub path: String,
    /// The saved copy of what the undone change has replaced or removed at `path`.
    pub original: Option<String>,
    pub hosts: Vec<String>,
}

/// The API's summary of the most recent change to a rollout's keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedChange {
    pub id: u64,
    pub outcome: ChangeOutcome,
    /// The ID of the earlier change that this change undoes.
    pub undoes: Option<u64>,
    /// The faulty hosts, if the change has failed only there, and is in force on all other hosts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except_on: Vec<String>,
}

impl ChangeProgress {
    pub fn is_in_progress(&self) -> bool {
        self.outcome == Some(ChangeOutcome::InProgress)
    }

    /// Returns whether the cluster or a user has undone the queried change.
    pub fn is_undone(&self) -> bool {
        let outcome = self.outcome.as_ref();
        outcome.is_some_and(ChangeOutcome::is_undone_automatically) || self.undone_by.is_some()
    }

    /// Counts the pending hooks without `rollout` as applied, if they lack only changes after
    /// `index`. Otherwise a key that keeps changing would prolong a wait forever.
    pub fn ignore_changes_after(&mut self, index: u64) {
        if self.applied_index <= Some(index) {
            return;
        }

        for hook in &mut self.hooks {
            if hook.phase.is_none()
                && matches!(hook.stage, HookStage::Waiting | HookStage::Changing)
            {
                hook.stage = HookStage::Applied;
            }
        }
    }

    /// Lists the hooks that may lack values below the queried prefixes.
    pub fn list_lagging(&self) -> &[HookResult] {
        self.lagging.as_deref().unwrap_or(&self.hooks)
    }
}

impl ChangeOutcome {
    pub fn is_undone_automatically(&self) -> bool {
        matches!(
            self,
            Self::Failed {
                undo: AutomaticUndo::Done,
                ..
            }
        )
    }

    /// Returns the name of the outcome, unless the change is in force on all hosts but `except_on`.
    pub fn describe(&self, except_on: &[String]) -> String {
        if except_on.is_empty() {
            return self.name().to_owned();
        }
        let hosts = join_names(except_on.iter().map(String::as_str));
        format!("in force except on {hosts}")
    }

    pub fn name(&self) -> &'static str {
        match self {
            Self::InProgress => "in progress",
            Self::Succeeded => "succeeded",
            Self::Failed { .. } => "failed",
            Self::Superseded { .. } => "superseded",
        }
    }
}

impl HookStage {
    /// Returns the word for a host at this stage, which all views share. After a failure, `phase`
    /// says what has become of the host's files.
    pub fn name(self, phase: Option<Phase>) -> &'static str {
        match (self, phase) {
            (Self::Failed | Self::RollingBack, Some(phase)) if phase.is_failure() => phase.name(),
            (Self::Waiting, _) => "waiting",
            (Self::Changing, _) => "changing",
            (Self::Observing, _) => "unhealthy",
            (Self::RollingBack, _) => "rolling back",
            (Self::Applied, _) => "applied",
            (Self::Failed, _) => "failed",
            (Self::Halted, _) => "not changed",
            (Self::Unable, _) => "cannot begin",
            (Self::Drained, _) => "drained",
            (Self::Silent, _) => "silent",
            (Self::Removed, _) => "removed",
            (Self::Unchecked, _) => "not checked",
        }
    }

    /// Returns whether the hook is still waiting for the change or working on it, which includes
    /// rolling it back.
    pub fn is_pending(self) -> bool {
        matches!(
            self,
            Self::Waiting | Self::Changing | Self::Observing | Self::RollingBack
        )
    }

    /// Returns whether a hook at this stage prevents the change from succeeding.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Halted | Self::Unable)
    }

    /// Returns whether a hook at this stage counts for the change, and has not applied it.
    pub fn is_unfinished(self) -> bool {
        self.is_pending() || self.is_failure()
    }

    /// Returns whether a hook at this stage is ignored when the change's outcome is decided.
    pub fn is_left_out(self) -> bool {
        matches!(
            self,
            Self::Drained | Self::Silent | Self::Removed | Self::Unchecked
        )
    }
}
