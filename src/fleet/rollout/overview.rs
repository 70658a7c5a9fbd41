//! The records as the API shows them.

use serde::{Deserialize, Serialize};

use super::{Cause, Group, ListedBlocker, ListedChange, Obstacle, OutCause, Phase, Suspect, View};

/// The rollouts and drains of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    pub(crate) revision: u64,
    pub(crate) rollouts: Vec<ListedRollout>,
    pub(crate) drains: Vec<Drain>,
    /// Whether turns and reboots share one queue, as from cluster version 5 on.
    #[serde(default)]
    pub(crate) has_rule: bool,
    #[serde(default)]
    pub(crate) out: Vec<ListedOut>,
    #[serde(default)]
    pub(crate) reboots: Vec<ListedReboot>,
    /// Whether the coordinator decides from observed health, as from cluster version 6 on.
    #[serde(default)]
    pub(crate) has_coordinator: bool,
    /// The instances that the cluster remembers.
    #[serde(default)]
    pub(crate) instances: Vec<ListedInstance>,
}

/// One host's announcement of a service, as the cluster remembers it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedInstance {
    pub(crate) host: String,
    pub(crate) key: String,
    pub(crate) health: String,
    pub(crate) is_redundant: bool,
}

/// A service that is not healthy on a host that has applied a change. The host has not passed while it has one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServiceFault {
    pub(crate) reason: String,
    /// Whether the coordinator has stopped waiting for the service.
    pub(crate) is_final: bool,
}

/// A host that is out, once for each cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedOut {
    pub(crate) host: String,
    pub(crate) cause: OutCause,
}

/// A reboot in the queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedReboot {
    pub(crate) host: String,
    pub(crate) waits_for: Option<Obstacle>,
    /// The exact cause of the wait, from cluster version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) blocker: Option<ListedBlocker>,
}

/// A rollout with its hosts, by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedRollout {
    #[serde(flatten)]
    pub(crate) group: Group,
    pub(crate) at_once: u32,
    /// None once the keys have changed.
    pub(crate) halt: Option<ListedHalt>,
    /// The last halt, once the keys have changed.
    pub(crate) ended_halt: Option<ListedHalt>,
    pub(crate) hosts: Vec<ListedHost>,
    /// The keys of the hooks of all hosts.
    #[serde(default)]
    pub(crate) keys: Vec<String>,
    /// The revision of the last request for a confirmation.
    #[serde(default)]
    pub(crate) probe: u64,
    /// The time at which an operator paused it, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) paused_at: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_change: Option<ListedChange>,
}

/// The failure that halts a rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedHalt {
    pub(crate) host: String,
    pub(crate) index: u64,
    pub(crate) state: String,
    pub(crate) reason: String,
    /// Seconds since 1970.
    pub(crate) time: Option<u64>,
    pub(crate) step: Option<String>,
    pub(crate) output: Option<String>,
    /// Whether it has output that the caller may not read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_output_withheld: bool,
    #[serde(default)]
    pub(crate) is_proven: bool,
    /// Whether the values work with another hook file, so that only hosts with the failed file or a suspect one are halted.
    /// The failed file may be an edit or a host's first one.
    #[serde(default)]
    pub(crate) is_of_file: bool,
    /// The command that ends it, for the console.
    #[serde(default)]
    pub(crate) resume_command: String,
    /// The possible causes of an active halt, from cluster version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) suspects: Option<Vec<Suspect>>,
}

/// A host in a rollout. `index` and `state` are those that its phase is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedHost {
    pub(crate) name: String,
    pub(crate) phase: Phase,
    pub(crate) index: u64,
    pub(crate) state: String,
    pub(crate) applied_index: Option<u64>,
    pub(crate) has_turn: bool,
    pub(crate) reason: Option<String>,
    pub(crate) recursive: bool,
    pub(crate) waits_for: Option<Obstacle>,
    /// The exact cause of the wait, from cluster version 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) blocker: Option<ListedBlocker>,
    /// The reason why the rollout continues although this host has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) set_aside: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) service_fault: Option<ServiceFault>,
    /// The text of `waits_for`, and the command that overrides it, for the console.
    pub(crate) wait_reason: Option<String>,
    pub(crate) override_command: Option<String>,
    pub(crate) out: Option<OutCause>,
    /// Whether an operator has drained it.
    #[serde(default)]
    pub(crate) is_drained: bool,
    /// Whether its last step came from an agent of 0.2.0, or below cluster version 5.
    #[serde(default)]
    pub(crate) lacks_rule: bool,
    #[serde(default)]
    pub(crate) is_proven: bool,
    #[serde(default)]
    pub(crate) has_never_passed: bool,
    /// The last probe that it has confirmed.
    #[serde(default)]
    pub(crate) confirmed: u64,
    /// The digest of its hook file.
    pub(crate) file: Option<String>,
}

/// A drain of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Drain {
    pub(crate) host: String,
    pub(crate) cause: Cause,
    pub(crate) reason: String,
}

/// The records of one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OwnRecords {
    pub(crate) host: String,
    pub(crate) revision: u64,
    pub(crate) drains: Vec<Drain>,
    /// The rollouts in which it is registered.
    pub(crate) rollouts: Vec<Group>,
    /// The rollouts in which it holds a turn.
    pub(crate) turns: Vec<Group>,
    /// The turns whose command runs.
    #[serde(default)]
    pub(crate) running: Vec<Group>,
    /// The keys of its services that another host has taken over, in the form of `to_service_keys`. They need not return.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) taken_over: Vec<String>,
    /// The keys whose withdrawal every follower must confirm before the host may reboot, in the same form.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) needs_followers: Vec<String>,
    /// Whether turns and reboots share one queue, as from cluster version 5 on.
    #[serde(default)]
    pub(crate) has_rule: bool,
}

/// The drains of one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostDrains {
    pub(crate) host: String,
    pub(crate) revision: u64,
    pub(crate) drains: Vec<Drain>,
}

impl ListedRollout {
    /// Returns whether one of its keys is at, above or below a prefix.
    pub(crate) fn overlaps(&self, prefix: &str) -> bool {
        let to_directory = |key: &str| format!("{}/", key.trim_end_matches('/'));
        let prefix = to_directory(prefix);
        let mut keys = self
            .keys
            .iter()
            .chain([&self.group.key])
            .map(|key| to_directory(key));
        keys.any(|key| key.starts_with(&prefix) || prefix.starts_with(&key))
    }
}

impl ListedHalt {
    /// The step of a halt whose host lost a service after it had passed.
    pub(crate) const OBSERVATION: &str = "observation";
}

impl ListedHost {
    /// Returns whether its hook is held: it keeps the files of another cluster.
    pub(crate) fn is_held(&self) -> bool {
        self.state == View::NONE
    }
}

impl From<OwnRecords> for HostDrains {
    fn from(own: OwnRecords) -> Self {
        Self {
            host: own.host,
            revision: own.revision,
            drains: own.drains,
        }
    }
}

/// The name of the caller's host.
#[derive(Serialize, Deserialize)]
pub(crate) struct OwnName {
    pub(crate) host: String,
    /// The address by which the members know it, if that was asked for and is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) address: Option<String>,
}
