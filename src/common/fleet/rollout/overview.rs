//! The API representation of rollouts, drains and service instances.

use serde::{Deserialize, Serialize};

use super::state::FollowerName;
use super::{
    Cause, Group, HostRestart, ListedBlocker, ListedChange, Obstacle, OutCause, Phase, Suspect,
    View,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Overview {
    pub revision: u64,
    pub rollouts: Vec<ListedRollout>,
    pub drains: Vec<Drain>,
    #[serde(default)]
    pub out: Vec<ListedOut>,
    #[serde(default)]
    pub reboots: Vec<ListedReboot>,
    /// Always true. Only the programs of 0.9.0 read it, and they refuse a response without it.
    #[serde(default)]
    pub has_coordinator: bool,
    /// The known service instances, including those that are currently down.
    #[serde(default)]
    pub instances: Vec<ListedInstance>,
}

/// A service instance and its last recorded health, as listed in the rollout overview.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedInstance {
    pub host: String,
    pub key: String,
    pub health: String,
    pub is_redundant: bool,
}

/// An unhealthy service on a host that has applied a change. While the fault lasts, the change does
/// not count as successful on that host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceFault {
    pub reason: String,
    /// Whether the service has stayed down, and the rollout no longer waits for it to recover.
    pub is_final: bool,
}

/// A host whose services may be down, and why. A host with several causes has several entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedOut {
    pub host: String,
    pub cause: OutCause,
}

/// A host's request to reboot, while it waits in the queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedReboot {
    pub host: String,
    pub waits_for: Option<Obstacle>,
    /// The reason why the reboot is waiting, in more detail than `waits_for`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocker: Option<ListedBlocker>,
}

/// A rollout as the API lists it, with its hosts sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedRollout {
    #[serde(flatten)]
    pub group: Group,
    pub at_once: u32,
    /// The active halt. It moves to `ended_halt` once a key change replaces the values that caused
    /// the failure.
    pub halt: Option<ListedHalt>,
    /// The last halt that was ended by a change to the keys.
    pub ended_halt: Option<ListedHalt>,
    pub hosts: Vec<ListedHost>,
    /// The union of the keys that the participating hooks watch.
    #[serde(default)]
    pub keys: Vec<String>,
    /// The followers of the affected services that are stopped or silent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_followers: Vec<FollowerName>,
    /// A number that grows each time the hosts are asked to reread their hook files and keys, for
    /// example by `etcdctl rollout wait`. Each host acknowledges it in `ListedHost::confirmed`.
    #[serde(default)]
    pub probe: u64,
    /// The Unix time, in seconds, at which an operator paused the rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_at: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_change: Option<ListedChange>,
}

/// A rollout's halt and the failure that caused it, as the API reports them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedHalt {
    pub host: String,
    pub index: u64,
    pub state: String,
    pub reason: String,
    /// The Unix time of the failure, in seconds.
    pub time: Option<u64>,
    pub step: Option<String>,
    pub output: Option<String>,
    /// Whether `output` is omitted because the caller may not read it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_output_withheld: bool,
    #[serde(default)]
    pub is_proven: bool,
    /// Whether the failure is blamed on a new or edited hook file, rather than on the keys. The
    /// halt then blocks only the hosts whose hook file might contain the same mistake.
    #[serde(default)]
    pub is_of_file: bool,
    /// The Unix time, in seconds, until which writes of other keys are not tried, because such tries
    /// have failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<u64>,
    /// The `etcdctl` command that ends the halt, for display in the web console.
    #[serde(default)]
    pub resume_command: String,
    /// The possible causes of the halt, such as a key change or an edited hook file. `None` if the
    /// halt has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspects: Option<Vec<Suspect>>,
    /// Whether an undo of the latest suspected change is no remedy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_undo_futile: bool,
    /// The first of several failed changes of the same keys, if the latest suspected change is the last of them. The
    /// values before it are the last good ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_failed: Option<u64>,
}

/// A host's status in a rollout. `index` (a store index) and `state` (a digest) identify the
/// version of the keys to which `phase` refers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedHost {
    pub name: String,
    pub phase: Phase,
    pub index: u64,
    pub state: String,
    pub applied_index: Option<u64>,
    pub has_turn: bool,
    pub reason: Option<String>,
    pub recursive: bool,
    pub waits_for: Option<Obstacle>,
    /// The reason why the host is waiting, in more detail than `waits_for`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocker: Option<ListedBlocker>,
    /// The reason why the rollout continues although this host has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set_aside: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_fault: Option<ServiceFault>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<HostRestart>,
    /// A description of why the host is waiting, for display in the web console next to `override_command`.
    pub wait_reason: Option<String>,
    pub override_command: Option<String>,
    pub out: Option<OutCause>,
    /// Whether an operator has drained the host.
    #[serde(default)]
    pub is_drained: bool,
    #[serde(default)]
    pub is_proven: bool,
    #[serde(default)]
    pub has_never_passed: bool,
    /// Whether the host has the primary of a service that the hook affects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_primary: bool,
    /// The last value of [`ListedRollout::probe`] that this host has acknowledged. That counter
    /// grows each time the hosts are asked to reread their hook files and keys.
    #[serde(default)]
    pub confirmed: u64,
    /// The digest of the host's hook file.
    pub file: Option<String>,
}

/// An active drain, which keeps a host out of service for maintenance or a reboot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub host: String,
    pub cause: Cause,
    pub reason: String,
}

/// A host's own drains, rollout registrations and turns, as the API returns them to that host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnRecords {
    pub host: String,
    pub revision: u64,
    pub drains: Vec<Drain>,
    /// The rollouts in which the host is registered.
    pub rollouts: Vec<Group>,
    /// The rollouts in which the host holds a turn, including a turn whose change has failed or was
    /// interrupted.
    pub turns: Vec<Group>,
    /// The rollouts in which the host holds a turn and is currently running its command.
    #[serde(default)]
    pub running: Vec<Group>,
    /// The keys of this host's services that have failed over to another host. This host need not
    /// announce those services again. The keys have no `v3:` prefix or leading slash.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taken_over: Vec<String>,
    /// The service keys that load balancers and other watching hooks must drop before the host
    /// reboots. The keys have no `v3:` prefix or leading slash (see `to_service_keys`).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs_followers: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostDrains {
    pub host: String,
    pub revision: u64,
    pub drains: Vec<Drain>,
}

impl ListedRollout {
    /// Returns whether any of the rollout's keys is at, above or below `prefix`.
    pub fn overlaps(&self, prefix: &str) -> bool {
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
    /// The value of [`Self::step`] when a service went down after its host had successfully applied the change.
    pub const OBSERVATION: &str = "observation";

    /// Returns the change whose undo may end the halt.
    pub fn find_change_to_undo(&self) -> Option<u64> {
        if self.is_undo_futile {
            return None;
        }
        self.find_latest_suspect()
    }

    /// Returns the purpose and the command that lead to the last good values, if an undo would restore failed ones.
    pub fn advise_last_good(&self) -> Option<(String, String)> {
        let id = self.first_failed?;
        Some((
            format!("to go back, write the last good values, which change {id} has replaced"),
            format!("etcdctl history --show {id}"),
        ))
    }

    /// Returns the latest suspected change. An earlier one may have values that were replaced
    /// since, which `undo` refuses.
    pub fn find_latest_suspect(&self) -> Option<u64> {
        let suspects = self.suspects.iter().flatten();
        let ids = suspects.filter_map(|suspect| match suspect {
            Suspect::Change { id } => Some(*id),
            Suspect::UntrackedKey { .. } | Suspect::HookFile { .. } => None,
        });
        ids.max()
    }
}

impl ListedHost {
    pub fn owes_restart(&self) -> bool {
        self.restart
            .as_ref()
            .is_some_and(|restart| !restart.is_done)
    }

    /// Returns whether the host's hook has paused itself. A hook does so if its cluster is replaced
    /// by one that lacks the hook's keys. It keeps its existing files in the meantime.
    pub fn is_held(&self) -> bool {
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

/// The response that tells a caller the name of its own host.
#[derive(Serialize, Deserialize)]
pub struct OwnName {
    pub host: String,
    /// The host's address as the members see it, if it was requested and is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}
