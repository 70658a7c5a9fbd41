//! `etcdctl restart` for a state hook that takes no turns.
//!
//! The cluster has no record of such a hook, and an idle hook should not pay for a request that waits
//! for a restart. So an *order* travels in the responses to what hosts send anyway: from a member to a
//! worker's heartbeat, and from a daemon to the status of its hooks. The result returns in the report.
//! An order expires within seconds unless the client repeats it.

use serde::{Deserialize, Serialize};

use super::{DETAIL_BYTES_MAX, clean_all, digest, to_json};
use crate::rollout::Group;

/// The header with the present orders as a JSON array, in the response to a heartbeat.
pub const ORDERS_HEADER: &str = "x-oxetcd-restarts";

/// The maximum number of orders that a daemon holds, and of results that a hook reports.
pub(super) const ORDERS_MAX: usize = 32;

/// An order to run the command of one hook once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RestartOrder {
    /// The digest of the hook's name and key, because all hosts get the order.
    hook: u64,
    pub id: u64,
}

/// The part of its report with which a hook without turns says that it follows orders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestartLog {
    pub has_command: bool,
    /// The ID of each recent order, with the cause if it has failed. The oldest comes first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    results: Vec<(u64, Option<String>)>,
}

/// A request for the hosts of a hook, or for its restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RestartQuery {
    /// Lists the hooks without turns that have this name.
    Find(String),
    /// Orders a restart, or repeats that order.
    Order { group: Group, id: u64 },
}

/// The state of one hook on one host in a restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostRestartResult {
    pub host: String,
    #[serde(flatten)]
    pub group: Group,
    pub state: RestartState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RestartState {
    Waiting,
    /// The hook is at work, for the restart or for a change.
    Running,
    Restarted,
    Failed(String),
    /// The hook cannot follow the order, for this reason.
    Unable(String),
}

impl RestartState {
    pub fn is_pending(&self) -> bool {
        matches!(self, Self::Waiting | Self::Running)
    }
}

impl RestartOrder {
    pub fn new(group: &Group, id: u64) -> Self {
        let hook = digest(&to_json(group));
        Self { hook, id }
    }

    pub fn is_for(self, group: &Group) -> bool {
        self == Self::new(group, self.id)
    }
}

impl RestartLog {
    /// Returns how the order `id` has ended, if it has.
    pub fn find_result(&self, id: u64) -> Option<RestartState> {
        let (_, failure) = self.results.iter().find(|(known, _)| *known == id)?;
        Some(match failure {
            Some(cause) => RestartState::Failed(cause.clone()),
            None => RestartState::Restarted,
        })
    }

    pub fn add_result(&mut self, id: u64, failure: Option<String>) {
        self.results.push((id, failure));
        self.bound();
    }

    pub(super) fn bound(&mut self) {
        let excess = self.results.len().saturating_sub(ORDERS_MAX);
        self.results.drain(..excess);

        for (_, failure) in &mut self.results {
            clean_all(failure, DETAIL_BYTES_MAX);
        }
    }
}
