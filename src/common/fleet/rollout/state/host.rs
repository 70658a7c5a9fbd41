//! The record of a host: its drains, its queued reboot, and the instances of services that it has announced.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{FollowerName, FollowerRecord};
use crate::rollout::Cause;

/// A host's replicated state outside of rollouts, such as its drains and its queued reboot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostRecord {
    /// The host's active drains. Maps the cause of each drain (an operator or a reboot) to the
    /// reason that was given for it.
    pub drains: BTreeMap<Cause, String>,
    pub absence: Option<Absence>,
    pub reboot: Option<QueuedReboot>,
    /// The host's service instances, indexed by their announced keys. Both v2 and v3 keys are
    /// stored without a leading slash.
    pub instances: BTreeMap<String, ServiceInstance>,
    /// The host's followers, by the names of their hooks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub followers: BTreeMap<String, FollowerRecord>,
    /// Whether the host has stopped reporting.
    pub is_silent: bool,
    /// Whether the host takes part in a rollout, and has sent a report. The members keep reports only
    /// in memory, so without this flag a dead host would look like one that cannot report.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_reported: bool,
}

/// A period in which a host is out of service, from the start of a drain until its services are back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    /// The value of `FleetState::revision` when a drain of this host last began or ended.
    pub revision: u64,
    /// The kind of drain (by an operator or for a reboot) that began or ended at `revision`.
    pub cause: Cause,
    /// Whether an operator has released this host, so that other hosts no longer wait for its return.
    pub is_released: bool,
    /// Whether root has allowed the reboot even if it causes an outage.
    #[serde(default)]
    pub is_overridden: bool,
}

/// A position in the shared queue of rollout turns and reboots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The revision of the rollout and drain records when the host joined the queue. Lower numbers
    /// go first.
    pub number: u64,
    /// The number of times that a request further back in the queue was granted ahead of this
    /// request.
    pub overtaken: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedReboot {
    pub ticket: Ticket,
    pub is_trusted: bool,
    /// Whether root has allowed the reboot even if it causes an outage.
    #[serde(default)]
    pub is_overridden: bool,
}

/// One host's announcement of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceInstance {
    pub health: Health,
    /// The Unix time, in seconds, at which the instance's current failure was first observed.
    pub failing_since: Option<u64>,
    pub redundancy: Redundancy,
    /// Whether this service was also announced on another host just before this host's last turn,
    /// drain or reboot.
    ///
    /// If so, the two instances ran side by side. Finding only the other instance during the
    /// downtime then does not mean that the service has failed over.
    pub had_peer: bool,
    /// The keys of other services that have stayed healthy beside this instance on its host.
    /// Recorded only if this service runs on one host at a time, like a database primary.
    ///
    /// A host that becomes the primary can stop a service on purpose, such as its replica. The
    /// services listed here are known to coexist with the primary, so a promotion does not explain
    /// their stopping.
    pub companions: BTreeSet<String>,
    /// A hook that watches this instance's key, such as a load balancer's hook, but currently cannot apply changes.
    pub failing_follower: Option<FollowerName>,
    /// The systemd unit that the instance's announcer is bound to.
    pub unit: Option<String>,
    /// The announcer's `redundant` setting, which overrides the automatic detection of redundancy.
    pub declared_redundant: Option<bool>,
    pub has_check: bool,
    pub is_ephemeral: bool,
    /// The last result of the announcer's check `primary`, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_primary: Option<bool>,
    /// Whether the instance's announcer appears in the host's reports. If not, health is inferred from the key alone.
    pub is_reported: bool,
    /// Whether the instance is known only from an unauthenticated request, which could be forged.
    /// Such an instance affects only the rollouts that its host takes part in.
    pub is_unproven: bool,
}

/// The health of an instance, as the leader last observed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Health {
    /// The instance is announced, and can take over traffic from other instances.
    #[default]
    Healthy,
    /// The instance is announced, but consumers such as load balancers may not have picked it up yet.
    Settling,
    /// The instance's key exists, but the service may be down: the last health check failed, or the
    /// host does not report that it is announcing the key.
    Suspect,
    /// The instance's key is missing because its announcer cannot reach the cluster.
    Disconnected,
    /// The instance's host has stopped reporting.
    Silent,
    /// The announcement is deliberately withdrawn for a drain or a rollout turn.
    Withdrawn,
    /// The health check is failing, or the announcer exited unexpectedly.
    Failed,
    /// The instance was stopped deliberately, and will be forgotten unless it restarts soon.
    Stopped,
    /// The service runs on only one host at a time, and has failed over to another host.
    TakenOver,
    /// An operator has told the fleet to continue without the host. The instance is forgotten once its key expires.
    Released,
}

/// The strength of the evidence that a service runs on several hosts at once, rather than failing over between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Redundancy {
    #[default]
    Alone,
    /// Unknown, and treated as redundant to be safe. The host has not reported since the upgrade to
    /// cluster version 6, which began to track redundancy.
    Assumed,
    /// Another instance is announced at the same time. This does not prove redundancy yet, because
    /// one of the two may be a former primary that has not noticed its demotion.
    Overlapping,
    /// The instance has passed a health check, or renewed its key, while another instance was also announced.
    Checked,
    /// The service counts as redundant. Either instances on two different hosts have reached
    /// `Checked`, or an announcer declares the service redundant.
    Redundant,
}

impl Ticket {
    pub fn new(number: u64) -> Self {
        Self {
            number,
            overtaken: 0,
        }
    }
}

impl Health {
    /// Returns whether rollouts still take this instance into account. False once its service has
    /// failed over to another host, or an operator has said to continue without its host.
    pub fn is_remembered(self) -> bool {
        !matches!(self, Self::TakenOver | Self::Released)
    }

    /// Returns whether the instance is announced and shows no sign of failure.
    pub fn is_passing(self) -> bool {
        matches!(self, Self::Healthy | Self::Settling)
    }

    /// Returns whether the instance's key exists and its host is still reporting.
    pub fn is_announced(self) -> bool {
        self.is_passing() || self == Self::Suspect
    }

    /// Returns whether the service may still be working. If so, restarting it could cause an
    /// outage.
    pub fn may_be_working(self) -> bool {
        self.is_remembered() && !matches!(self, Self::Failed | Self::Stopped)
    }

    /// Returns the name shown in API responses and `etcdctl` output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Settling => "settling",
            Self::Suspect => "suspect",
            Self::Disconnected => "disconnected",
            Self::Silent => "silent",
            Self::Withdrawn => "withdrawn",
            Self::Failed => "failed",
            Self::Stopped => "stopped",
            Self::TakenOver => "taken over",
            Self::Released => "released",
        }
    }
}
