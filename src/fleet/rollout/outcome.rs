//! The outcome of a change of keys, as the records store it and the API shows it.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::{Group, Phase};
use crate::api::Api;

/// The outcome of a change. Every outcome other than `InProgress` is final.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "kind",
    rename_all = "kebab-case",
    rename_all_fields = "camelCase"
)]
pub(crate) enum ChangeOutcome {
    #[default]
    InProgress,
    Succeeded,
    Failed {
        /// The possible causes. The change itself is missing if it is not to blame.
        suspects: Vec<Suspect>,
        undo: AutomaticUndo,
    },
    /// The later change `by` has replaced some of its values before all hooks had applied them.
    Superseded {
        by: u64,
        result: Supersession,
    },
}

/// A possible cause of a failure.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Suspect {
    Change {
        id: u64,
    },
    /// A key that the history does not track has changed at or below this key of the hook.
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
pub(crate) enum AutomaticUndo {
    NotRequested,
    Done,
    /// The change stays. `reason` is a phrase that follows "because".
    Declined {
        reason: String,
    },
}

/// The way in which a change was superseded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Supersession {
    /// Its hooks have applied the later values. A wait then ends as that for the later change does.
    LaterApplied,
    /// One of its hooks has failed with the later values.
    LaterFailed,
    /// A value is back at what it was before the change.
    Reverted,
    /// A hook has tried its values, and they did not pass.
    NeverPassed,
}

/// The position of one host's hook with regard to a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum HookStage {
    /// It has not seen the change yet, or waits for its turn.
    Waiting,
    Changing,
    /// It has applied the change, but its services are not known to be healthy.
    Observing,
    RollingBack,
    Applied,
    Failed,
    /// The failure of another host keeps it from the change.
    Halted,
    /// It cannot try the change, for example because it is not running.
    Unable,
    Drained,
    Silent,
    /// Its host no longer has it.
    Removed,
    /// Its host's report does not tell its progress, for example because its agent is of an earlier release.
    Unchecked,
}

/// One host's hook, with its position with regard to a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HookResult {
    pub(crate) host: String,
    /// The name and the first key of the hook.
    #[serde(flatten)]
    pub(crate) group: Group,
    pub(crate) stage: HookStage,
    /// Its phase in its rollout, if it has one. After a failure, this tells what has become of the rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) phase: Option<Phase>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
}

/// A request for the hooks of a change or, without one, for all state hooks of some prefixes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ProgressQuery {
    pub(crate) change: Option<u64>,
    pub(crate) api: Api,
    /// Prefixes or keys that the caller may read.
    pub(crate) prefixes: Vec<String>,
}

/// The response to a [`ProgressQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ChangeProgress {
    /// The outcome of the change. It is none if no hook watches a changed key, and in a query for prefixes.
    pub(crate) outcome: Option<ChangeOutcome>,
    /// The ID of the change that has undone it.
    pub(crate) undone_by: Option<u64>,
    /// The hooks as they are now or, with a final outcome, as they were then.
    pub(crate) hooks: Vec<HookResult>,
    /// Whether one of those hooks is rolling back now.
    pub(crate) is_rolling_back: bool,
    /// The prefixes of the query that no hook watches. With a change, only its keys count.
    pub(crate) unwatched: Vec<String>,
    /// In a query for prefixes, the IDs of their changes that are in progress, the oldest first.
    pub(crate) in_progress: Vec<u64>,
    /// Whether the member may lack the reports of further hooks, for example because it has just started.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) lacks_reports: bool,
}

/// The latest change of a rollout's keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedChange {
    pub(crate) id: u64,
    pub(crate) outcome: ChangeOutcome,
    /// The ID of the change that it undoes.
    pub(crate) undoes: Option<u64>,
}

impl ChangeOutcome {
    /// Returns the name that tables show.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::InProgress => "in progress",
            Self::Succeeded => "succeeded",
            Self::Failed { .. } => "failed",
            Self::Superseded { .. } => "superseded",
        }
    }
}

impl HookStage {
    /// Returns whether the hook may yet apply the change without a repair.
    pub(crate) fn is_pending(self) -> bool {
        matches!(
            self,
            Self::Waiting | Self::Changing | Self::Observing | Self::RollingBack
        )
    }

    /// Returns whether the hook keeps the change from succeeding.
    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::Halted | Self::Unable)
    }

    /// Returns whether the outcome does not cover the hook.
    pub(crate) fn is_left_out(self) -> bool {
        matches!(
            self,
            Self::Drained | Self::Silent | Self::Removed | Self::Unchecked
        )
    }
}
