//! Defines what a host reports about each state hook: the keys that the hook watches, and how far
//! it has got in applying their changes.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::Phase;
use super::order::HookOrder;
use super::scope::KeyScope;
use super::state::FollowerName;

/// The name that stands for all hooks that did not fit into a host's report.
pub const UNREPORTED: &str = "(unreported)";

/// The remedy for a report that lacks statuses.
pub const INCOMPLETE_REPORT_ADVICE: &str = "give the host fewer hooks";

/// The progress of a state hook in applying its keys, measured in v2 indexes or v3 revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HookProgress {
    #[serde(flatten)]
    pub scope: KeyScope,
    #[serde(skip_serializing_if = "Not::not")]
    pub has_rollout: bool,
    /// The store index up to which all key changes are applied: the files are rendered, and the
    /// command and `verify` have succeeded.
    pub applied: u64,
    /// The store index of the keys that the hook is currently applying.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u64>,
    /// The store index of the keys that the hook last gave up applying, because the attempt failed
    /// or a newer change superseded it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abandoned: Option<u64>,
    /// The hook's current failure, cleared by the next successful attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<HookFailure>,
    /// The problem, such as a missing permission, that keeps the hook from attempting any change.
    /// Together with `attempt`, it is the reason why that attempt cannot end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inability: Option<String>,
    /// The store index of the keys whose last attempt has failed for a cause that cannot pass by
    /// itself: a read-only disk.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needs_repair_at: Option<u64>,
    /// The failing hook, such as a load balancer's, because of which the last attempt was postponed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postponed_by: Option<FollowerName>,
    /// Whether the hook file or a local template has changed since the hook last succeeded.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_edited: bool,
    #[serde(skip_serializing_if = "HookOrder::is_default")]
    pub order: HookOrder,
    /// The store index of the last keys for which the hook wrote a path, or ran `prepare` or its command.
    /// For a site's hook, requested restarts and repairs of drift do not count. It is 0 if the hook has
    /// never acted, and `None` if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acted_at: Option<u64>,
    /// A unit of a hand-written hook that did not run once the hook had acted at `acted_at`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down_unit: Option<DownUnit>,
    /// The last failure that has left the host with its earlier files. Unlike `failure`, it outlasts
    /// an undo. A hook with `rollout` says this in its steps instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub harmless_failure: Option<HarmlessFailure>,
    /// The store index of the last keys for which the running hook has replaced its announcer, as for a new `health`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reannounced_at: Option<u64>,
    /// The cluster whose indexes `applied` and `acted_at` are. Only a site's hook reports it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
}

impl HookProgress {
    /// Forgets the last success if its indexes belong to another cluster than `cluster`.
    pub fn restrict_to(&mut self, cluster: &str) {
        if self.cluster.as_ref().is_some_and(|known| known != cluster) {
            self.applied = 0;
            self.acted_at = None;
            self.reannounced_at = None;
        }
    }

    /// Returns the store index of the last keys that have altered the instance or its health check.
    pub fn find_last_alteration(&self) -> Option<u64> {
        self.acted_at.max(self.reannounced_at)
    }

    /// Returns whether [`Self::restrict_to`] has forgotten the last success.
    pub fn is_of_former_cluster(&self) -> bool {
        self.cluster.is_some() && self.acted_at.is_none()
    }
}

/// A unit that a hook restarts or reloads, and that does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DownUnit {
    pub name: String,
    /// Whether the unit has failed. Otherwise it was stopped on purpose.
    pub has_crashed: bool,
}

/// A failed attempt that was rolled back, or that was rejected before any file changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HarmlessFailure {
    /// The store index of the keys that have failed.
    pub index: u64,
    pub phase: Phase,
}

/// A hook's consecutive failed attempts to apply its keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HookFailure {
    /// The store index at which the keys were read for the first failed attempt.
    pub first_index: u64,
    /// The highest store index at which the hook is known to be still failing.
    pub index: u64,
    /// The failed step and its result. This text is stored in the Raft log, so it excludes command
    /// output and key values.
    pub reason: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub is_rolling_back: bool,
    /// The number that orders this failure among the hook's rollout steps: the value of
    /// `Request::seen` when the failure was last the hook's current result.
    ///
    /// `None` if the cluster has answered no step of this process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen: Option<u64>,
}
