//! The record of a host: its drains, its queued reboot, and the instances of services that it has announced.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::fleet::rollout::Cause;

/// The records of one host that belong to no rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HostRecord {
    /// The reason for each drain.
    pub(crate) drains: BTreeMap<Cause, String>,
    pub(crate) absence: Option<Absence>,
    pub(crate) reboot: Option<QueuedReboot>,
    /// The instances by their keys, which have no leading slash and may be of either keyspace.
    pub(crate) instances: BTreeMap<String, ServiceInstance>,
    /// Whether the host has stopped reporting.
    pub(crate) is_silent: bool,
}

/// The time from the start of a host's drain until its services are back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Absence {
    /// The revision at which a drain last began or ended.
    pub(crate) revision: u64,
    /// The cause of that drain.
    pub(crate) cause: Cause,
    /// Whether an operator lets the other hosts continue without this one.
    pub(crate) is_released: bool,
    /// Whether root has allowed the reboot, whatever it takes down.
    #[serde(default)]
    pub(crate) is_overridden: bool,
}

/// A place in the queue that turns and reboots share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ticket {
    /// The revision of the first request.
    pub(crate) number: u64,
    /// The number of later requests that were granted first.
    pub(crate) overtaken: u8,
}

/// A reboot that waits in the queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QueuedReboot {
    pub(crate) ticket: Ticket,
    pub(crate) is_trusted: bool,
    /// Whether root has allowed it, whatever it takes down.
    #[serde(default)]
    pub(crate) is_overridden: bool,
}

/// One host's announcement of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ServiceInstance {
    pub(crate) health: Health,
    /// The time of the first sign of its present failure, in seconds since 1970.
    pub(crate) failing_since: Option<u64>,
    pub(crate) redundancy: Redundancy,
    /// Whether another instance was announced when the last turn, drain or reboot took this one out. The other instance
    /// is then no successor.
    pub(crate) had_peer: bool,
    /// The keys of the host's other instances that have passed a check while this one was alone in its service.
    pub(crate) companions: BTreeSet<String>,
    /// A follower that watches the key, and cannot apply changes.
    pub(crate) failing_follower: Option<FollowerName>,
    /// The systemd unit that its announcer is bound to.
    pub(crate) unit: Option<String>,
    /// The announcer's own statement on whether the service is redundant.
    pub(crate) declared_redundant: Option<bool>,
    pub(crate) has_check: bool,
    pub(crate) is_ephemeral: bool,
    /// Whether its announcer appears in the host's reports. Otherwise only the key shows its health.
    pub(crate) is_reported: bool,
    /// Whether only an unproven step has named it. It then counts only in the rollouts of its host.
    pub(crate) is_unproven: bool,
}

/// A state hook that watches announcements, such as that of a load balancer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FollowerName {
    pub(crate) host: String,
    pub(crate) hook: String,
}

/// The health of an instance, as the leader last observed it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Health {
    /// It is announced, and can take the traffic of another instance.
    #[default]
    Healthy,
    /// It is announced, but its followers may not have applied that yet.
    Settling,
    /// Its key exists, but its last check has failed or its announcer does not confirm the key.
    Suspect,
    /// Its key is missing because its announcer cannot reach the cluster.
    Disconnected,
    /// Its host has stopped reporting.
    Silent,
    /// A drain or a turn keeps it from being announced.
    Withdrawn,
    /// Its check fails, or its announcer has ended without a deliberate stop.
    Failed,
    /// It was stopped deliberately, and will be forgotten unless it starts again soon.
    Stopped,
    /// Another host has taken over its service, which is not redundant.
    TakenOver,
    /// An operator has released its host. It is forgotten once its key has expired.
    Released,
}

/// The evidence that an instance serves at the same time as others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Redundancy {
    #[default]
    Alone,
    /// Its host has been silent since before the cluster version was raised, so that there is no evidence.
    Assumed,
    /// Another instance is announced too. One of the two may be a former primary that has not noticed its demotion.
    Overlapping,
    /// It has passed a check, or renewed its key, during the present overlap.
    Checked,
    /// Two instances have each passed a check during an overlap, or an announcer has declared the service redundant.
    Redundant,
}

impl Ticket {
    pub(crate) fn new(number: u64) -> Self {
        Self {
            number,
            overtaken: 0,
        }
    }
}

impl Health {
    /// Returns whether the instance still counts as a part of its service.
    pub(crate) fn is_remembered(self) -> bool {
        !matches!(self, Self::TakenOver | Self::Released)
    }

    /// Returns whether its key exists, and nothing suggests a failure.
    pub(crate) fn is_passing(self) -> bool {
        matches!(self, Self::Healthy | Self::Settling)
    }

    /// Returns whether its key exists, and its host is not silent.
    pub(crate) fn is_announced(self) -> bool {
        self.is_passing() || self == Self::Suspect
    }

    /// Returns whether the service may be working, so that a restart could cause an outage.
    pub(crate) fn may_be_working(self) -> bool {
        self.is_remembered() && !matches!(self, Self::Failed | Self::Stopped)
    }

    /// Returns the name that the API and tables show.
    pub(crate) fn name(self) -> &'static str {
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
