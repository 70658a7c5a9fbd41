//! The requests that change rollouts and drains, with their limits and the reasons for refusing
//! them.

use serde::{Deserialize, Serialize};

use super::instances::KEYS_MAX;
use super::{
    Cause, Group, HookFacts, RebootRequest, Request, RestartRequest, RolloutStep, StepOrigin,
};

/// The maximum number of hooks that take part in rollouts, summed over all hosts. The same limit
/// applies separately to the number of host records, such as those of drained hosts.
pub const RECORDS_MAX: usize = 20_000;

pub const ROLLOUTS_OF_HOST_MAX: usize = 256;

/// The maximum length of the reason given for a drain or a failure, in characters.
pub const REASON_MAX: usize = 256;

const NAME_BYTES_MAX: usize = 255;
const KEY_BYTES_MAX: usize = 1024;
const DIGEST_BYTES_MAX: usize = 64;

/// A request to the coordinator, already authorized by the member that received it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FleetRequest {
    Change(Box<Change>),
    /// Drains a host immediately, without waiting for replacement instances or for load balancers to be ready.
    ForcedDrain {
        host: String,
        reason: String,
        seen: u64,
    },
    /// Lets a waiting host proceed even if that causes an outage. If `group` is `None`, this applies to all of the
    /// host's waiting hooks and to its queued reboot.
    Override {
        host: String,
        group: Option<Group>,
    },
    Pause {
        group: Group,
        is_paused: bool,
        /// Whether the caller is root.
        is_root: bool,
    },
    Restart(RestartRequest),
}

/// A request to change the replicated state of rollouts, drains and reboots. The leader decides on it,
/// and writes the resulting records to the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(
    clippy::large_enum_variant,
    reason = "a `FleetRequest` boxes the whole change"
)]
pub enum Change {
    Step {
        group: Group,
        host: String,
        /// The ID of the daemon process that sent the request.
        instance: Option<u64>,
        request: Request,
        /// The time and sender details added by the receiving member.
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
        /// The keys of the services that the host announces. `None` if the caller is not
        /// authenticated as the host.
        services: Option<Vec<String>>,
    },
    /// Removes a host from all rollouts, and ends its drains.
    ///
    /// A rollout that the host has halted stays halted for the remaining hosts, with two
    /// exceptions:
    ///
    /// - The hook never succeeded on the removed host, so the fault could be that host's own.
    /// - A bad hook file caused the halt, and no remaining host is waiting to apply that file.
    Forget(String),
    Reboot(RebootRequest),
    /// Revokes a host's turns and its queued reboot, so that no other host waits for it.
    ReleaseHost {
        host: String,
        seen: u64,
    },
    /// Asks the hosts of a rollout to reread their hook files and keys, and confirm that they are up to date.
    Probe(Group),
}

/// The reason why a rollout, drain or reboot request is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("{0} must have 1 to {1} bytes, and no control characters")]
    InvalidName(&'static str, usize),
    #[error("a reason must have at most {REASON_MAX} characters")]
    LongReason,
    #[error("at-once must be at least 1, and a failure needs the phase of one")]
    InvalidStep,
    #[error(
        "the limit of {RECORDS_MAX} registrations or drains, or of {ROLLOUTS_OF_HOST_MAX} rollouts of one host, is reached; \
         etcdctl host forget removes those of a host"
    )]
    TooMany,
    #[error(
        "no single permission of the hook's user covers all keys of {0}, so it could miss a halt: grant it {1}, and restart the hook"
    )]
    Unreadable(String, String),
    #[error("there is no such rollout, or host in it: see etcdctl rollout status")]
    Unknown,
    #[error(
        "several daemons run under the name {0}, and would go down together: give each host its own -name; \
         if one has died in its turn, also run etcdctl rollout release {0}"
    )]
    Copied(String),
    #[error("a step may name {KEYS_MAX} keys")]
    LargeStep,
    #[error(
        "root on {0} has registered this hook, so no other user may act for it: run it as root, or end the registration by removing its `rollout` once"
    )]
    Unproven(String),
    #[error(
        "{0} is not waiting for a turn or a reboot, so there is nothing to override: see etcdctl rollout status"
    )]
    NotWaiting(String),
    #[error("permission denied: root has paused this rollout, so only root can end the pause")]
    PausedByRoot,
    #[error("cannot restart: {0}")]
    CannotRestart(String),
}

pub fn check_step(group: &Group, host: &str, request: &Request) -> Result<(), Refusal> {
    check_name("the name of a host", host, NAME_BYTES_MAX)?;
    check_name("the name of a hook", &group.hook, NAME_BYTES_MAX)?;
    check_name("the key of a rollout", &group.key, KEY_BYTES_MAX)?;
    if let Some(view) = request.step.view() {
        check_name("a digest", &view.state, DIGEST_BYTES_MAX)?;
        check_name("a digest", &view.content, DIGEST_BYTES_MAX)?;
    }
    request.hook.as_ref().map_or(Ok(()), check_hook)?;

    match &request.step {
        _ if request.at_once == 0 => Err(Refusal::InvalidStep),
        RolloutStep::Failed { phase, .. } if !phase.is_failure() => Err(Refusal::InvalidStep),
        RolloutStep::Failed { reason, .. } | RolloutStep::Unable { reason, .. } => {
            check_reason(reason)
        }
        RolloutStep::Applied { .. } | RolloutStep::Ask { .. } | RolloutStep::Leave => Ok(()),
    }
}

fn check_hook(hook: &HookFacts) -> Result<(), Refusal> {
    if hook.keys.len() > KEYS_MAX {
        return Err(Refusal::LargeStep);
    }

    for (what, text) in [
        ("a digest", hook.file.as_str()),
        ("a digest", hook.rendered.as_deref().unwrap_or_default()),
        ("the name of a step", hook.failed_step.as_str()),
    ] {
        if !text.is_empty() {
            check_name(what, text, DIGEST_BYTES_MAX)?;
        }
    }
    (hook.keys.iter()).try_for_each(|key| check_name("the key of a hook", key, KEY_BYTES_MAX))
}

pub fn check_restart(request: &RestartRequest) -> Result<(), Refusal> {
    check_name("the ID of a restart", &request.id, DIGEST_BYTES_MAX)
}

pub fn check_drain(host: &str, reason: Option<&str>) -> Result<(), Refusal> {
    check_name("the name of a host", host, NAME_BYTES_MAX)?;
    reason.map_or(Ok(()), check_reason)
}

fn check_name(what: &'static str, name: &str, bytes_max: usize) -> Result<(), Refusal> {
    let is_valid = (1..=bytes_max).contains(&name.len()) && !name.contains(char::is_control);
    (is_valid.then_some(())).ok_or(Refusal::InvalidName(what, bytes_max))
}

fn check_reason(reason: &str) -> Result<(), Refusal> {
    let is_valid = reason.chars().nth(REASON_MAX).is_none();
    is_valid.ok_or(Refusal::LongReason)
}

pub fn check_services(names: &[String]) -> Result<(), Refusal> {
    if names.len() > KEYS_MAX {
        return Err(Refusal::LargeStep);
    }
    names
        .iter()
        .try_for_each(|name| check_name("the name of a service", name, NAME_BYTES_MAX))
}
