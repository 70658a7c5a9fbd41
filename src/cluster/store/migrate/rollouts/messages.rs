//! The messages that the logs of cluster versions 4 and 5 hold, and the verdicts on them.
//!
//! They are frozen copies of the types with the same names in `oxetcd_fleet::rollout`, so that those can change.

use serde::Serialize;

use oxetcd_base::api::Api;

/// A request to change the records, as one log entry holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::large_enum_variant,
    reason = "a log entry boxes the whole change"
)]
pub enum Change {
    Step {
        group: Group,
        host: String,
        /// The ID of the daemon process that sent the request. Set from cluster version 5 on.
        instance: Option<u64>,
        request: Request,
        /// The time and sender details added by the receiving member. Set from cluster version 5 on.
        origin: Option<StepOrigin>,
    },
    Resume {
        group: Group,
        seen: u64,
    },
    Release {
        group: Group,
        host: String,
        seen: u64,
    },
    /// Begins a drain if `reason` is set, and ends it otherwise.
    Drain {
        host: String,
        cause: Cause,
        reason: Option<String>,
        seen: u64,
        /// The keys of the services that the host announces. `None` if the cluster version is below
        /// 5, or if the caller is not authenticated as the host.
        services: Option<Vec<String>>,
    },
    /// Removes a host from all rollouts, and ends its drains.
    Forget(String),
    Reboot(RebootRequest),
    /// Revokes a host's turns and its queued reboot, so that no other host waits for it.
    ReleaseHost {
        host: String,
        seen: u64,
    },
    /// Asks the hosts of a rollout to reread their hook files and keys, and confirm that they are up to date.
    Probe(Group),
    /// Records that the services of a host are back after a drain.
    Return {
        host: String,
        seen: u64,
    },
    /// Adds `services` to the service keys that are recorded for a drained host.
    NoteServices {
        host: String,
        services: Vec<String>,
    },
}

impl Change {
    pub(super) fn needs_version_5(&self) -> bool {
        match self {
            Self::Step {
                instance,
                origin,
                request,
                ..
            } => {
                instance.is_some()
                    || origin.is_some()
                    || matches!(request.step, RolloutStep::Unable { .. })
            }
            Self::Drain { services, .. } => services.is_some(),
            Self::Resume { .. } | Self::Release { .. } | Self::Forget(_) => false,
            Self::Reboot(_)
            | Self::ReleaseHost { .. }
            | Self::Probe(_)
            | Self::Return { .. }
            | Self::NoteServices { .. } => true,
        }
    }
}

/// A host's step, with the settings of its hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The latest revision of the records that the sender knew.
    pub seen: u64,
    pub at_once: u32,
    pub recursive: bool,
    pub step: RolloutStep,
    pub hook: Option<HookFacts>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RolloutStep {
    Applied {
        view: View,
    },
    Ask {
        view: View,
        condition: Condition,
        is_retry: bool,
        is_overdue: bool,
    },
    Failed {
        view: View,
        phase: Phase,
        reason: String,
        is_new: bool,
    },
    Unable {
        view: View,
        reason: String,
    },
    Leave,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookFacts {
    pub keys: Vec<String>,
    pub source_keys: Vec<String>,
    pub file: String,
    pub confirmed: u64,
    pub has_never_passed: bool,
    pub is_broken: bool,
    pub has_held: bool,
    pub failed_step: String,
    pub output: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepOrigin {
    pub time: u64,
    pub trust: StepTrust,
    pub services: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebootRequest {
    pub host: String,
    pub reason: Option<String>,
    pub seen: u64,
    pub is_overdue: bool,
    pub origin: StepOrigin,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub api: Api,
    pub key: String,
    pub hook: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    pub index: u64,
    /// Two digests of the keys, joined by `+`. The first ignores directories.
    pub state: String,
    /// The digest of the rendered files.
    pub content: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Applied,
    Waiting,
    Changing,
    RollingBack,
    Failed,
    RolledBack,
    Rejected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Working,
    New,
    Unfinished,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Cause {
    Operator,
    Reboot,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum StepTrust {
    #[default]
    Unproven,
    Open,
    Proven,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accepted,
    Outdated,
    Wait(Obstacle),
}

/// The reason why a host may not begin its change or reboot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    Halted { host: String },
    Busy { host: String },
    Precedence { host: String },
    Recursive { host: String },
    Rebooting,
    Out { host: String },
    LastInstance { host: String },
    Drained,
}

/// The reason why the services of a host may be down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OutCause {
    Turn,
    Broken,
    Reboot,
    Resumed,
    Drained,
}

/// The reason why a change has no effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    InvalidName,
    LongReason,
    InvalidStep,
    LargeStep,
    TooMany,
    Unknown,
    Unproven,
    OldVersion,
}

impl RolloutStep {
    pub(super) fn view(&self) -> Option<&View> {
        match self {
            Self::Applied { view }
            | Self::Ask { view, .. }
            | Self::Failed { view, .. }
            | Self::Unable { view, .. } => Some(view),
            Self::Leave => None,
        }
    }
}

impl View {
    /// The digest of a host that has applied no keys from this cluster.
    pub(super) const NONE: &str = "none";

    pub(super) fn has_values_of(&self, other: &Self) -> bool {
        self.state.split('+').next() == other.state.split('+').next()
    }
}

impl Phase {
    pub(super) fn is_failure(self) -> bool {
        self.is_undone() || matches!(self, Self::RollingBack | Self::Failed)
    }

    pub(super) fn is_undone(self) -> bool {
        matches!(self, Self::RolledBack | Self::Rejected)
    }
}

impl StepTrust {
    pub(super) fn is_trusted(self) -> bool {
        self != Self::Unproven
    }
}

impl Obstacle {
    /// Returns the host that causes the wait, if any.
    pub(super) fn host(&self) -> Option<&str> {
        match self {
            Self::Halted { host }
            | Self::Busy { host }
            | Self::Precedence { host }
            | Self::Recursive { host }
            | Self::Out { host }
            | Self::LastInstance { host } => Some(host),
            Self::Rebooting | Self::Drained => None,
        }
    }
}
