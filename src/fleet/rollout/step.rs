//! The requests that change records, and their response.
//!
//! Each has `seen`, the last revision of the records that its sender knows. It has no effect on a record that has changed
//! since, so a late duplicate cannot undo a newer step.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::advice::format_command;
use super::{
    Group, HookFacts, ListedBlocker, OutCause, QueuePlace, RebootQueueing, TurnNews, View,
};

/// The key of CoreOS's reboot lock. A caller that may write it may drain its own host for a reboot.
pub(crate) const REBOOT_LOCK: &str = "/coreos.com/updateengine/rebootlock/semaphore";

/// The position of a host in a rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Phase {
    Applied,
    Waiting,
    Changing,
    /// The change has failed, and the rollback runs.
    RollingBack,
    /// The change has failed, and the host is broken.
    Failed,
    RolledBack,
    /// The change has failed before any file was replaced.
    Rejected,
}

impl Phase {
    /// Returns whether the host's last change has failed.
    pub(crate) fn is_failure(self) -> bool {
        self.is_undone() || matches!(self, Self::RollingBack | Self::Failed)
    }

    /// Returns whether the host has failed, and is as it was before.
    pub(crate) fn is_undone(self) -> bool {
        matches!(self, Self::RolledBack | Self::Rejected)
    }

    /// Returns the name that tables show.
    pub(crate) fn name(self) -> &'static str {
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

/// The condition of a host that asks for a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Condition {
    /// Its files have passed.
    Working,
    /// It has never had files that passed, and needs no turn.
    New,
    /// It has begun a change, which has neither passed nor been rolled back.
    Unfinished,
}

/// A host's report, or its request for a turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "kind",
    rename_all = "lowercase",
    rename_all_fields = "camelCase",
    expecting = "internally tagged enum Step"
)]
pub(crate) enum RolloutStep {
    /// Reports that the host is up to date, which ends its turn.
    Applied { view: View },
    /// Asks for permission to apply a view.
    Ask {
        view: View,
        condition: Condition,
        /// Whether the host is broken by this same state, and cannot roll back.
        is_retry: bool,
        /// Whether it has waited long enough for the hosts that go before it.
        is_overdue: bool,
    },
    /// Reports a failure, which halts the state. `phase` tells what it has left.
    Failed {
        view: View,
        phase: Phase,
        reason: String,
        is_new: bool,
    },
    /// Reports that the host cannot begin, which ends its turn and halts nothing. From cluster version 5 on.
    Unable { view: View, reason: String },
    /// Ends the registration.
    Leave,
}

impl RolloutStep {
    /// Returns the view that the step is about.
    pub(crate) fn view(&self) -> Option<&View> {
        match self {
            Self::Applied { view }
            | Self::Ask { view, .. }
            | Self::Failed { view, .. }
            | Self::Unable { view, .. } => Some(view),
            Self::Leave => None,
        }
    }

    /// Returns the same as [`RolloutStep::view`], for changing it.
    pub(crate) fn view_mut(&mut self) -> Option<&mut View> {
        match self {
            Self::Applied { view }
            | Self::Ask { view, .. }
            | Self::Failed { view, .. }
            | Self::Unable { view, .. } => Some(view),
            Self::Leave => None,
        }
    }
}

/// A step, with the settings of the host's hook. The first one registers the host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Request {
    pub(crate) seen: u64,
    pub(crate) at_once: u32,
    pub(crate) recursive: bool,
    pub(crate) step: RolloutStep,
    /// None from an agent of 0.2.0. In JSON, `hook` is the name of the group.
    #[serde(rename = "facts", default, skip_serializing_if = "Option::is_none")]
    pub(crate) hook: Option<HookFacts>,
}

impl Request {
    /// Returns whether a rollback waits for the response.
    pub(crate) fn is_urgent(&self) -> bool {
        matches!(self.step, RolloutStep::Failed { phase, .. } if phase == Phase::RollingBack)
    }
}

/// The body of a step in the API.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HostStep {
    #[serde(flatten)]
    pub(crate) group: Group,
    #[serde(flatten)]
    pub(crate) request: Request,
}

/// An operator's `resume` of a rollout, or `release` of a host's turn.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Order {
    #[serde(flatten)]
    pub(crate) group: Group,
    pub(crate) host: Option<String>,
    /// The current revision, if it is absent.
    pub(crate) seen: Option<u64>,
}

/// The origin of a drain. A host can have one of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Cause {
    Operator,
    Reboot,
}

/// A request to begin a drain or, without a reason, to end it.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DrainOrder {
    pub(crate) cause: Cause,
    pub(crate) reason: Option<String>,
    /// Makes a reboot wait for room or, without a reason, leave the queue. From cluster version 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) queue: Option<RebootQueueing>,
    /// The current revision, if it is absent.
    pub(crate) seen: Option<u64>,
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Response {
    /// The `seen` of the next request.
    pub(crate) revision: u64,
    pub(crate) verdict: Verdict,
    /// None below cluster version 5, and for an agent of 0.2.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) news: Option<TurnNews>,
    /// The exact cause of a wait, where `verdict` has the nearest one that earlier releases can parse. With an accepted
    /// drain or override, it warns of what that takes down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) blocker: Option<ListedBlocker>,
}

impl Response {
    /// Creates a response without news.
    pub(crate) fn new(revision: u64, verdict: Verdict) -> Self {
        Self {
            revision,
            verdict,
            news: None,
            blocker: None,
        }
    }
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// It was carried out; a host that asked may begin.
    Accepted,
    /// It must be sent again with the new revision, if it is still wanted.
    Outdated,
    Wait(Obstacle),
}

/// The reason why a host may not begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum Obstacle {
    /// The state has failed on this host.
    Halted { host: String, reason: String },
    /// All turns are taken, one by this host.
    Busy {
        host: String,
        /// Whether that is the name of the host that asks, under which another daemon has the turn.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        namesake: bool,
    },
    /// This host goes first.
    Precedence { host: String },
    /// The hook is recursive on this host, and not on the one that asks, which sees other keys.
    Recursive { host: String },
    /// The host that asks is drained for a reboot.
    Rebooting,
    /// This host takes the last room. It is the one that asks if another of its hooks runs.
    Out { host: String, cause: OutCause },
    /// The host that asks has the last announced instance of a service, and this host has another.
    #[serde(rename = "last-instance")]
    LastInstance {
        service: String,
        host: String,
        cause: OutCause,
    },
    /// An operator has drained the host that asks.
    Drained,
}

impl Obstacle {
    /// Returns the host that is waited for.
    pub(crate) fn host(&self) -> Option<&str> {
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

    /// Returns the command that lets the waiter go on without that host.
    pub(crate) fn advice(&self) -> Option<String> {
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

    /// Returns the nearest obstacle that an agent of 0.2.0 on the host `own` can parse.
    pub(crate) fn into_released(self, own: &str) -> Self {
        if !matches!(
            self,
            Self::Out { .. } | Self::LastInstance { .. } | Self::Drained
        ) {
            return self;
        }
        Self::Busy {
            host: self.host().unwrap_or(own).to_owned(),
            namesake: false,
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
    pub(crate) fn behind(obstacle: &Obstacle) -> Self {
        if matches!(obstacle, Obstacle::Halted { .. }) {
            Self::Halted
        } else if matches!(obstacle, Obstacle::Precedence { .. }) {
            Self::Preceded
        } else {
            Self::Blocked
        }
    }
}
