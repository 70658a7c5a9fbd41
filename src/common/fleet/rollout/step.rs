//! The request and response types of the API that changes rollouts and drains.
//!
//! A request's `seen` field is the latest revision of the rollout and drain records that the sender
//! knows. The request does not affect records that have changed since then. This keeps a delayed
//! duplicate from undoing a newer request.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::advice::format_command;
use super::{
    Group, HookFacts, ListedBlocker, OutCause, QueuePlace, QueueStatus, RebootQueueing, View,
};

/// The key of CoreOS's reboot lock. Write permission for this key lets a caller drain its own host
/// for a reboot.
pub const REBOOT_LOCK: &str = "/coreos.com/updateengine/rebootlock/semaphore";

/// A host's progress in a rollout, as the API reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    Applied,
    Waiting,
    Changing,
    RollingBack,
    /// The change has failed, and rollback is unavailable or has failed too.
    Failed,
    RolledBack,
    /// The change has failed before any file was replaced.
    Rejected,
}

impl Phase {
    pub fn is_failure(self) -> bool {
        self.is_undone() || matches!(self, Self::RollingBack | Self::Failed)
    }

    /// Returns whether the change failed, but the host's files were restored or never replaced.
    pub fn is_undone(self) -> bool {
        matches!(self, Self::RolledBack | Self::Rejected)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Waiting => "waiting",
            Self::Changing => "changing",
            Self::RollingBack => "rolling back",
            Self::Failed => "failed",
            Self::RolledBack => "rolled back",
            Self::Rejected => "rejected",
        }
    }
}

/// The state of a host's files at the time that the host requests a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    /// The host's current files were applied successfully.
    Working,
    /// The hook has no output files yet, and its service is not running. A change disrupts nothing,
    /// so the host needs no turn.
    New,
    /// The host began a change that has neither succeeded nor been rolled back.
    Unfinished,
}

/// A message from a host to its rollout: a progress report, or a request for a turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "kind",
    rename_all = "lowercase",
    rename_all_fields = "camelCase",
    expecting = "internally tagged enum Step"
)]
pub enum RolloutStep {
    /// Reports that the host is up to date, which ends its turn.
    Applied { view: View },
    /// Asks for permission to apply the version `view` of the keys.
    Ask {
        view: View,
        condition: Condition,
        /// Whether the host has already failed with these same key values, and cannot roll back.
        is_retry: bool,
        /// Whether the host has timed out waiting for higher-priority hosts to take their turns.
        is_overdue: bool,
    },
    /// Reports a failure to apply `view`, which may halt the rollout. `phase` is the state that the host was left in.
    Failed {
        view: View,
        phase: Phase,
        reason: String,
        is_new: bool,
    },
    /// Reports that the host cannot start the change. This ends the host's turn, but does not halt
    /// the rollout.
    Unable { view: View, reason: String },
    /// Unregisters the host from the rollout.
    Leave,
}

impl RolloutStep {
    /// Returns the version of the keys that this step refers to, or `None` for `Leave`.
    pub fn view(&self) -> Option<&View> {
        match self {
            Self::Applied { view }
            | Self::Ask { view, .. }
            | Self::Failed { view, .. }
            | Self::Unable { view, .. } => Some(view),
            Self::Leave => None,
        }
    }

    pub fn view_mut(&mut self) -> Option<&mut View> {
        match self {
            Self::Applied { view }
            | Self::Ask { view, .. }
            | Self::Failed { view, .. }
            | Self::Unable { view, .. } => Some(view),
            Self::Leave => None,
        }
    }
}

/// A host's rollout request, with its hook's settings. The first request registers the host in the rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Request {
    pub seen: u64,
    pub at_once: u32,
    pub recursive: bool,
    pub step: RolloutStep,
    /// The description of the hook and its host. A host that leaves need not send it. It is named
    /// `facts` in JSON, where `hook` is already taken by the hook's name.
    #[serde(rename = "facts", default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<HookFacts>,
}

impl Request {
    /// Returns whether the request reports a failed change that the host is about to roll back.
    /// Such a request must not be delayed, because the host waits for the response before it starts
    /// the rollback.
    pub fn is_urgent(&self) -> bool {
        matches!(self.step, RolloutStep::Failed { phase, .. } if phase == Phase::RollingBack)
    }
}

/// The HTTP body of a host's rollout request.
#[derive(Debug, Serialize, Deserialize)]
pub struct HostStep {
    #[serde(flatten)]
    pub group: Group,
    #[serde(flatten)]
    pub request: Request,
}

/// An operator's request to resume a halted rollout, or to revoke a host's turn (`etcdctl rollout
/// release`).
#[derive(Debug, Serialize, Deserialize)]
pub struct OperatorCommand {
    #[serde(flatten)]
    pub group: Group,
    pub host: Option<String>,
    /// The revision of the rollout and drain records that the operator last read. The command does
    /// not affect newer halts or turns. Defaults to the current revision.
    pub seen: Option<u64>,
}

/// The reason for a drain. A host can be drained for both reasons at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Cause {
    Operator,
    Reboot,
}

/// A request to begin a drain or, if `reason` is `None`, to end it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DrainCommand {
    pub cause: Cause,
    pub reason: Option<String>,
    /// The parameters for the cluster's reboot queue . A request with a
    /// `reason` adds the host to the queue, and a request without one removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<RebootQueueing>,
    /// The revision of the rollout and drain records that the sender last read, used to detect an
    /// outdated request. If `None`, the server uses the current revision.
    pub seen: Option<u64>,
}

/// The cluster's response to a rollout, drain or reboot request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The current revision of the rollout and drain records. The requester passes it as `seen` in
    /// its next request.
    pub revision: u64,
    pub verdict: Verdict,
    /// The requester's status in the rollout queue. `None` for an operator's command, and for a client's
    /// hook, which takes no turns.
    #[serde(rename = "news", default, skip_serializing_if = "Option::is_none")]
    pub queue_status: Option<QueueStatus>,
    /// The exact reason why the sender must wait. `verdict` gives only the kind of
    /// obstacle, on which a host acts.
    ///
    /// If a drain or override was accepted although it causes an outage, this field describes the
    /// outage instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocker: Option<ListedBlocker>,
}

impl Response {
    pub fn new(revision: u64, verdict: Verdict) -> Self {
        Self {
            revision,
            verdict,
            queue_status: None,
            blocker: None,
        }
    }
}

/// The cluster's decision on a rollout, drain or reboot request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// The request was carried out. A host that asked for a turn may begin its change.
    Accepted,
    /// The request was based on a stale revision of the rollout and drain records. The sender may
    /// retry with the revision from the response.
    Outdated,
    Wait(Obstacle),
}

/// The reason why a host may not yet begin its change or reboot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Obstacle {
    /// The rollout is halted because the change failed on `host`.
    Halted { host: String, reason: String },
    /// All turns are taken, and `host` holds one of them.
    Busy {
        host: String,
        /// Whether the turn is held by another daemon that uses the requester's own host name.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        namesake: bool,
    },
    /// The named `host` is ahead of the requester in the queue.
    Precedence { host: String },
    /// The hook watches its key recursively on `host`, but not on the requesting host, so the two
    /// hosts see different keys.
    Recursive { host: String },
    /// The requesting host is drained for a reboot.
    Rebooting,
    /// `host` is out of service, and the `at-once` limit allows no more hosts to go down.
    ///
    /// Also used if the requesting host must wait for another of its own hooks. `host` then names
    /// the requesting host.
    Out { host: String, cause: OutCause },
    /// The requester runs the last announced instance of `service`. It must wait until the instance
    /// on `host` is back in service.
    #[serde(rename = "last-instance")]
    LastInstance {
        service: String,
        host: String,
        cause: OutCause,
    },
    /// An operator has drained the requesting host.
    Drained,
}

impl Obstacle {
    /// Returns the host that causes the wait, if any.
    pub fn host(&self) -> Option<&str> {
        match self {
            Self::Halted { host, .. }
            | Self::Busy { host, .. }
            | Self::Precedence { host }
            | Self::Recursive { host }
            | Self::Out { host, .. }
            | Self::LastInstance { host, .. } => Some(host),
            Self::Rebooting | Self::Drained => None,
        }
    }

    /// Returns the `etcdctl rollout release` command that lets the fleet continue without the
    /// blocking host. Returns `None` if that command would not remove this obstacle.
    pub fn advice(&self) -> Option<String> {
        match self {
            Self::Busy { host, .. }
            | Self::Precedence { host }
            | Self::Out { host, .. }
            | Self::LastInstance { host, .. } => {
                Some(format_command("rollout release", &[host], &[]))
            }
            Self::Halted { .. } | Self::Recursive { .. } | Self::Rebooting | Self::Drained => None,
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Halted { host, reason } => write!(f, "the change failed on {host} ({reason})"),
            Self::Busy {
                host,
                namesake: true,
            } => write!(
                f,
                "another daemon named {host} has the turn: a copy of this host, or its etcd before a restart"
            ),
            Self::Busy { host, .. } => write!(f, "{host} has the turn"),
            Self::Precedence { host } => write!(f, "{host} goes first"),
            Self::Recursive { host } => write!(
                f,
                "{host} follows more keys; give all hosts the same `recursive`"
            ),
            Self::Rebooting => f.write_str("this host is about to reboot"),
            Self::Out { host, cause } => write!(f, "{host} {cause}"),
            Self::LastInstance {
                service,
                host,
                cause,
            } => write!(
                f,
                "{host} {cause}, and no other instance of {service} is announced"
            ),
            Self::Drained => f.write_str("this host is drained"),
        }
    }
}

impl QueuePlace {
    pub fn behind(obstacle: &Obstacle) -> Self {
        if matches!(obstacle, Obstacle::Halted { .. }) {
            Self::Halted
        } else if matches!(obstacle, Obstacle::Precedence { .. }) {
            Self::Preceded
        } else {
            Self::Blocked
        }
    }
}
