//! The details in rollout messages: a host's description of its hook, and the queue status that the cluster returns.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Group, View};
use crate::api::Api;

/// The maximum size of a failed command's reported output, in bytes.
pub(crate) const OUTPUT_BYTES_MAX: usize = 2048;

/// The description of a hook and its host that accompanies each rollout request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct HookFacts {
    /// The hook's watched keys. When the cluster stores this list, it omits the first key, which is
    /// already part of the rollout's identity.
    pub(crate) keys: Vec<String>,
    /// The keys that hold the hook's templates, formatted for display.
    pub(crate) source_keys: Vec<String>,
    /// The digest of the hook's file.
    pub(crate) file: String,
    /// The keys that the host announces. The receiving member moves them to [`StepOrigin::services`].
    pub(crate) services: Vec<String>,
    /// The latest request to reread the hook file and keys ([`QueueStatus::probe`]) that the hook
    /// has carried out.
    pub(crate) confirmed: u64,
    pub(crate) has_never_passed: bool,
    /// Whether the hook's last change has failed and is not rolled back, so that its service counts
    /// as already down.
    pub(crate) is_broken: bool,
    /// Whether the hook ran its command with the rendered files, and then stayed healthy for its `healthy-for` period.
    pub(crate) has_held: bool,
    pub(crate) failed_step: String,
    /// The failed step's last output lines, as sent by 0.3.0 agents. A 0.3.0 member writes them to the Raft log.
    pub(crate) output: String,
    /// The failed step's output, as sent by agents newer than 0.3.0. The receiving member clears
    /// this field, so the output never reaches the Raft log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) step_output: Option<StepOutput>,
    /// The hook's `services` setting. `None` means that the hook affects every service on its host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) affected: Option<Vec<String>>,
    /// Whether `verify` was already failing before the change. `None` if this was not tested. It is
    /// tested only if one of the host's services was down before the turn; see
    /// [`TurnTerms::is_degraded`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) was_failing: Option<bool>,
}

/// The last lines that a failed step has printed. They can contain any secret, so members keep them only in memory.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct StepOutput {
    /// The digest of the keys that the hook was applying when the step failed. It has the same
    /// format as `View::state`.
    pub(crate) state: String,
    pub(crate) text: String,
    /// The last journal lines of the units in the hook's `services`.
    pub(crate) journal: String,
    /// Whether users who may read the hook's keys may also read this output (`show-output:
    /// readers`). If false, only root may read it.
    pub(crate) is_for_readers: bool,
}

/// Omits the text, so that no log line can contain it.
impl fmt::Debug for StepOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StepOutput")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

/// The level of assurance that a rollout request comes from the host that it names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StepTrust {
    /// The caller merely has read access to the keys. Its request affects only its own rollout.
    #[default]
    Unproven,
    /// Access control is off.
    Open,
    /// The caller is authenticated as an enrolled host or as root.
    Proven,
}

/// The metadata that the receiving member adds to a host's request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepOrigin {
    /// The Unix time of the request, in seconds.
    pub(crate) time: u64,
    pub(crate) trust: StepTrust,
    pub(crate) services: Vec<String>,
}

/// The place of a hook or a reboot in the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum QueuePlace {
    #[default]
    Absent,
    Blocked,
    Halted,
    /// Capacity is available, but another host goes first.
    Preceded,
    Ready,
}

/// The queue status of one hook or reboot, sent to its host in a response or through a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct QueueStatus {
    pub(crate) revision: u64,
    /// The revision at which hosts were last asked to reread their hook files and keys.
    pub(crate) probe: u64,
    /// Whether an operator has drained the host.
    pub(crate) is_drained: bool,
    /// Whether the host has returned from a drain, and the hook has yet to apply the current keys.
    pub(crate) is_behind: bool,
    pub(crate) place: QueuePlace,
    /// Whether the host may skip the default `healthy-for` period, because identical files have
    /// already stayed healthy on some host. An explicit `healthy-for` still applies.
    pub(crate) skips_hold: bool,
    /// The last good version of the keys, for a new host to use during a halt. Watch responses omit
    /// this field, because watching the queue needs no permission.
    pub(crate) last_good: Option<View>,
    /// The facts that the hook needs during its turn, such as which services it may withdraw. Empty
    /// if the hook has no turn, and `None` below cluster version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) terms: Option<TurnTerms>,
    /// The digest of the keys that last succeeded on all hosts. A rollback restores the files
    /// rendered from those keys. Watch responses omit this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proven: Option<String>,
    /// Whether a service went down after the host applied its change. `None` below cluster version
    /// 6, or if the status comes from a release that lacks this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) has_lost_service: Option<bool>,
}

/// The facts about the fleet that a host needs during its turn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TurnTerms {
    /// The keys of the services that the hook may withdraw before its command, because another
    /// instance can take their traffic. The keys are normalized by `to_service_keys`.
    pub(crate) replaceable: Vec<String>,
    /// Whether one of the host's services, possibly unrelated to the hook, was down before the turn. If so, the hook runs
    /// `verify` before the change, to learn whether its own service was already down.
    pub(crate) is_degraded: bool,
    /// Whether root has overridden the safety checks, so that the change proceeds even if a load balancer's hook is failing.
    pub(crate) is_overridden: bool,
}

/// The reason why a host is waiting, from cluster version 6 on. Its fields are text, so that older clients can show
/// new causes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListedBlocker {
    /// A stable name, such as `last-instance` or `failing-follower`.
    pub(crate) kind: String,
    pub(crate) reason: String,
    /// Whether the host will stay blocked until something is repaired or an operator steps in,
    /// because no pending turn will unblock it.
    pub(crate) is_stuck: bool,
    /// The command that ends the wait.
    pub(crate) command: Option<String>,
    /// The harm that the command would do, as a phrase that follows "which", such as "takes /services/web down".
    pub(crate) consequence: Option<String>,
}

impl ListedBlocker {
    /// The values of [`Self::kind`] that clients handle specially.
    pub(crate) const NEW_LEADER: &str = "new-leader";
    pub(crate) const PAUSED: &str = "paused";
    pub(crate) const SET_ASIDE: &str = "set-aside";

    /// Returns the reason, followed by the advice if there is any.
    pub(crate) fn describe(&self) -> String {
        match self.advice() {
            Some(advice) => format!("{}; {advice}", self.reason),
            None => self.reason.clone(),
        }
    }

    /// Returns the advice for ending the wait, as a sentence without its full stop.
    pub(crate) fn advice(&self) -> Option<String> {
        let command = self.command.as_ref()?;
        Some(match &self.consequence {
            Some(consequence) => format!("to go on anyway, which {consequence}, run {command}"),
            None => format!("to go on, run {command}"),
        })
    }
}

/// A request to wait until a queue status differs from `known`. It watches the host's hook in the
/// rollout `group`, or the host's reboot if `group` is `None`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TurnWatch {
    pub(crate) group: Option<Group>,
    pub(crate) known: QueueStatus,
}

/// The reason why the services of a host may be down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum OutCause {
    Turn {
        hook: String,
    },
    Broken {
        hook: String,
    },
    Reboot,
    Resumed,
    /// An operator has drained the host. Its service instances count as unavailable, but the host
    /// does not count towards the `at-once` limit.
    Drained,
}

/// The extra parameters of a drain request for a reboot. With them, the reboot is queued until the
/// host can safely go down.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RebootQueueing {
    pub(crate) services: Vec<String>,
    pub(crate) is_overdue: bool,
}

/// A request to drain a host for a reboot. If `reason` is `None`, it cancels the queued reboot instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RebootRequest {
    pub(crate) host: String,
    pub(crate) reason: Option<String>,
    pub(crate) seen: u64,
    pub(crate) is_overdue: bool,
    pub(crate) origin: StepOrigin,
}

/// The parameters of a request to list rollouts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RolloutQuery {
    /// Additional key prefixes. Rollouts whose keys overlap one of them are listed too. A prefix is
    /// ignored unless the caller may read it.
    pub(crate) prefixes: Vec<(Api, String)>,
    /// The rollouts whose hosts should reread their hook files and keys, and confirm that they are up to date.
    pub(crate) probe: Vec<Group>,
}

impl StepTrust {
    /// Returns whether the sender is trusted to delay hosts outside its own rollout.
    pub(crate) fn is_trusted(self) -> bool {
        self != Self::Unproven
    }
}

impl QueueStatus {
    /// Returns whether this status differs from `other` in a way that the host must react to.
    pub(crate) fn differs_from(&self, other: &Self) -> bool {
        let signals = |news: &Self| (news.probe, news.is_drained, news.is_behind, news.place);
        let losses = self.has_lost_service.zip(other.has_lost_service);
        signals(self) != signals(other) || losses.is_some_and(|(own, other)| own != other)
    }
}

impl fmt::Display for OutCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Turn { hook } => write!(f, "has the turn of the hook {hook}"),
            Self::Broken { hook } => write!(f, "is broken by the hook {hook}"),
            Self::Reboot => f.write_str("is rebooting"),
            Self::Resumed => f.write_str("is not back from its drain"),
            Self::Drained => f.write_str("is drained"),
        }
    }
}
