//! Data in rollout messages: what a host reports about its hook, and what the cluster reports about
//! the queue for turns.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use oxetcd_base::api::Api;

use super::{Baseline, FailureCause, Group, MinHealthy, Pace, TurnStage, View};

/// The maximum size of a failed command's reported output, in bytes.
pub const OUTPUT_BYTES_MAX: usize = 2048;

/// The description of a hook and its host that accompanies each rollout request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HookFacts {
    /// The hook's watched keys. The cluster stores this list without its first key, because the
    /// rollout's identifier (`Group`) already contains that key.
    pub keys: Vec<String>,
    /// The keys that hold the hook's templates, formatted for display.
    pub source_keys: Vec<String>,
    /// The digest of the hook's settings and template files.
    pub file: String,
    /// The digest of the rendered files of a site's service, whose `View::content` covers only their keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rendered: Option<String>,
    /// The keys of the services that the host announces. The member that receives the request moves
    /// this list to [`StepOrigin::services`], so later code must read it from there.
    pub services: Vec<String>,
    /// The last value of [`QueueStatus::probe`] that the hook has acknowledged. Each new value asks
    /// the hook to reread its hook file and keys.
    pub confirmed: u64,
    pub has_never_passed: bool,
    /// Whether the hook's last change failed and was not rolled back. If so, the hook's service is
    /// treated as already down.
    pub is_broken: bool,
    /// Whether the hook ran its command with the rendered files, and then stayed healthy for its `healthy-for` period.
    pub has_held: bool,
    /// The state of the services before the turn whose result the request reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Baseline>,
    /// The type of the failure that the request reports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<FailureCause>,
    /// The name of the failed step, for display.
    pub failed_step: String,
    /// The failed step's output. It may contain secrets, so the
    /// receiving member keeps it only in memory, and clears this field before the request reaches
    /// the Raft log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_output: Option<StepOutput>,
    /// The hook's `services` setting. `None` means that the hook affects every service on its host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affected: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_healthy: Option<MinHealthy>,
    /// Whether the hook has a command. Without one, it cannot restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_command: Option<bool>,
    /// The ID of the last restart that has passed on the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restarted: Option<String>,
    /// Whether the hook has a `prepare` that has not passed on the host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub must_prepare: bool,
    /// Whether the pending change of a site's service interrupts none of its units.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_reloads: bool,
    /// The value of `HookProgress::is_edited` at this step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_edited: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pace: Option<Pace>,
    /// The sum of the time limits of the hook's command and its health check, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_seconds: Option<u64>,
    /// The stage that a running turn asks to enter, or has reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stage: Option<TurnStage>,
    /// Whether a fault of the host, such as a full disk, keeps it from beginning the change.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_own_fault: bool,
    /// Whether the host is unable to begin only because the change must wait for another hook.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_order: bool,
}

/// The last output lines of a hook's failed command or check. They may contain secrets, so members
/// keep them only in memory.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StepOutput {
    /// The digest of the keys that the hook was applying when the command or check failed, copied
    /// from `View::state`.
    pub state: String,
    pub text: String,
    /// The last journal lines of the units in the hook's `services`.
    pub journal: String,
    /// Whether users with read access to the hook's keys may see this output (`show-output:
    /// readers`). If false, only root may see it.
    pub is_for_readers: bool,
    /// The keys whose values the host has masked, because they were secret at the time of the failure.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub masked_keys: Vec<String>,
}

/// Omits the step's output, which may contain secrets, so that it cannot reach the logs.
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
pub enum StepTrust {
    /// The caller is allowed to read the rollout's keys, but has not proven which host it is. It
    /// could be an impostor, so its request is not allowed to delay hosts in other rollouts.
    #[default]
    Unproven,
    /// Access control is off, so the caller's identity was not checked.
    Open,
    /// The caller is authenticated as an enrolled host or as root.
    Proven,
}

/// The metadata that a member adds to a rollout request when it receives the request from a host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepOrigin {
    /// The Unix time, in seconds, at which the member handled the request.
    pub time: u64,
    pub trust: StepTrust,
    pub services: Vec<String>,
}

/// The state of a hook's or a reboot's request in the queue for turns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum QueuePlace {
    #[default]
    Absent,
    Blocked,
    Halted,
    /// Nothing blocks the request, except that another host must go first.
    Preceded,
    Ready,
}

/// The status of one hook or reboot in the queue for turns. The host receives it in the response to
/// a rollout or reboot request, or by long-polling the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueueStatus {
    pub revision: u64,
    /// The `revision` at which the hook was last asked to reread its hook file and keys, for
    /// example by `etcdctl rollout wait`. The hook rereads them when this value changes.
    pub probe: u64,
    /// Whether an operator has drained the host.
    pub is_drained: bool,
    /// Whether the host has returned from a drain, and the hook has yet to apply the current keys.
    pub is_behind: bool,
    /// Whether the hook must keep its services unannounced while it lacks the current keys, because
    /// its host is drained or has just returned from a drain.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stays_withdrawn: bool,
    pub place: QueuePlace,
    /// Whether the host may skip the canary's hold, because another host has already stayed healthy
    /// with identical files and hook settings. An explicit `healthy-for` still applies.
    pub skips_hold: bool,
    /// The last good version of the keys, for a host's first install.
    ///
    /// `None` in long-poll responses, because polling needs no permission to read the keys.
    pub last_good: Option<View>,
    /// Information from the cluster that the hook needs during its turn, such as which services it
    /// may withdraw. Meaningful only during a turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<TurnTerms>,
    /// The digest of the last key values that all hosts applied successfully. A rollback restores
    /// the files for those values.
    ///
    /// `None` in long-poll responses, because polling needs no permission to read the keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proven: Option<String>,
    /// Whether a service went down after the host applied its change. `None` for a reboot, and for a hook
    /// that is not registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub has_lost_service: Option<bool>,
    /// Whether the cluster has recorded a `min-healthy` for the hook.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_minimum: bool,
    /// The ID of the restart that the host has yet to report. A new restart also changes `probe`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<String>,
}

/// The facts about the fleet that a host needs during its turn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TurnTerms {
    /// Whether the cluster knows of the host's turn. If not, the other fields have their defaults.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_granted: bool,
    /// The services that the hook is allowed to withdraw, because another instance can take over
    /// their traffic. Each entry is a key without a `v3:` prefix or leading slash.
    pub replaceable: Vec<String>,
    /// Whether the hook should also run `verify` before the change, so that an existing outage is
    /// not blamed on the change.
    ///
    /// Set if a service on the host has already failed, but the coordinator cannot tell whether the
    /// hook's own service is down.
    pub is_degraded: bool,
    /// Whether all affected instances had failed when the turn was granted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_down: bool,
    /// Whether root has forced this change with `etcdctl rollout override`. The change then
    /// proceeds even if it causes an outage, or a load balancer's hook is failing.
    pub is_overridden: bool,
    /// Whether a rollback would bring an undone change back to balancers that have another healthy instance.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forbids_rollback: bool,
    /// The turn's `is_repair`: its service was down while another host's was up.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_repair: bool,
    /// Whether the host has the primary, which drift alone must not restart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_primary: bool,
    /// Whether the host must ask for [`TurnStage::Starting`] before it runs `before-start`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_lock: bool,
    /// Whether other hosts may be waiting for the report of [`TurnStage::Started`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reports_start: bool,
    /// Whether the canary has passed this change, and no other host waits for this host's files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_canary: bool,
}

/// The reason why a turn, a reboot or a drain must wait. It uses
/// strings instead of an enum, so that a client can display a reason that it does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListedBlocker {
    /// A stable identifier for the cause of the wait, such as `last-instance`.
    pub kind: String,
    pub reason: String,
    /// Whether the host stays blocked until a fault is repaired or an operator intervenes. False if
    /// the rollout has halted, or has skipped the host after a failure, because those cases are
    /// reported separately.
    pub is_stuck: bool,
    /// The command that an operator can run to unblock the host.
    pub command: Option<String>,
    /// The harm that running `command` would do, as a verb phrase such as "takes /services/web
    /// down".
    pub consequence: Option<String>,
    /// The fact that the operator must check before running `command`, as a clause such as "w1 is gone".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub condition: Option<String>,
}

impl ListedBlocker {
    /// The values of [`Self::kind`] that clients handle specially.
    pub const BEFORE_START: &str = "before-start";
    pub const NEW_LEADER: &str = "new-leader";
    pub const PAUSED: &str = "paused";
    pub const SET_ASIDE: &str = "set-aside";

    pub fn describe(&self) -> String {
        match self.advice() {
            Some(advice) => format!("{}; {advice}", self.reason),
            None => self.reason.clone(),
        }
    }

    /// Returns the advice for ending the wait, as a sentence without its full stop.
    pub fn advice(&self) -> Option<String> {
        let command = self.command.as_ref()?;
        Some(match (&self.condition, &self.consequence) {
            (Some(condition), _) => format!("if {condition}, run {command}"),
            (None, Some(consequence)) => {
                format!("to go on anyway, which {consequence}, run {command}")
            }
            (None, None) => format!("to go on, run {command}"),
        })
    }
}

/// Returns how long an idle hook goes without repeating a request, on a host with `hook_count` such
/// hooks. The interval is 10 minutes for up to 20 hooks. Beyond that it grows, so that the traffic
/// of an idle host does not.
pub fn to_idle_interval(hook_count: usize) -> Duration {
    const INTERVAL_MIN: Duration = Duration::from_secs(600);
    const SPACING: Duration = Duration::from_secs(30);

    INTERVAL_MIN.max(SPACING * u32::try_from(hook_count).unwrap_or(u32::MAX))
}

/// A long-poll request that waits for a change of the host's status in the queue for turns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TurnWatch {
    /// The rollout in which the host wants a turn, or `None` for a reboot.
    pub group: Option<Group>,
    /// The status that the host last saw.
    pub known: QueueStatus,
}

/// The reason why the services of a host may be down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum OutCause {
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

/// The parameters for joining the reboot queue, in which a host waits until it can safely go down.
/// They are sent with the host's drain request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RebootQueueing {
    pub services: Vec<String>,
    pub is_overdue: bool,
}

/// A request to drain a host for a reboot. With `reason: None`, the request cancels the host's
/// queued reboot instead.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RebootRequest {
    pub host: String,
    pub reason: Option<String>,
    pub seen: u64,
    pub is_overdue: bool,
    pub origin: StepOrigin,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RolloutQuery {
    /// Key prefixes whose rollouts should also be listed. A prefix is ignored if the caller cannot
    /// read it.
    ///
    /// For example, a hook watches `/app`, but the caller can read only `/app/web`. The hook's
    /// rollout is hidden from that caller, unless the caller passes `/app/web` here.
    pub prefixes: Vec<(Api, String)>,
    /// The rollouts whose hosts should reread their hook files and keys, and confirm that they are up to date.
    pub probe: Vec<Group>,
}

impl StepTrust {
    /// Returns whether the sender of a rollout request is trusted: it has authenticated as an
    /// enrolled host or as root, or access control is off.
    ///
    /// Only a trusted sender can delay hosts in rollouts other than its own.
    pub fn is_trusted(self) -> bool {
        self != Self::Unproven
    }
}

impl QueueStatus {
    /// Returns whether this status differs from `other` in a way that the host must react to.
    pub fn differs_from(&self, other: &Self) -> bool {
        let signals = |queue_status: &Self| {
            (
                queue_status.probe,
                queue_status.is_drained,
                queue_status.is_behind,
                queue_status.stays_withdrawn,
                queue_status.place,
            )
        };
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
