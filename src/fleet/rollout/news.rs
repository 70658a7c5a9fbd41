//! The details that accompany a step: the description of the hook, and its status in the queue.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Group, View};
use crate::api::Api;

/// The longest output of a failed step.
pub(crate) const OUTPUT_BYTES_MAX: usize = 2048;

/// The description of a hook and its host, in each step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct HookFacts {
    /// All keys of the hook. The log and the records leave out the one that names the rollout.
    pub(crate) keys: Vec<String>,
    /// The labels of the keys that hold the hook's templates.
    pub(crate) source_keys: Vec<String>,
    /// The digest of the hook's file.
    pub(crate) file: String,
    /// The keys that the host announces. A member moves them to the [`StepOrigin`].
    pub(crate) services: Vec<String>,
    /// The last [`TurnNews::probe`] after which the hook has read its file and its keys again.
    pub(crate) confirmed: u64,
    pub(crate) has_never_passed: bool,
    /// Whether its service is down already.
    pub(crate) is_broken: bool,
    /// Whether it has run its command with these files, and passed the hold.
    pub(crate) has_held: bool,
    pub(crate) failed_step: String,
    /// The last lines of the failed step's output, from an agent of 0.3.0. A member of that release writes them to its log.
    pub(crate) output: String,
    /// The output of the failed step, from later agents. A member takes it out before the step is decided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) step_output: Option<StepOutput>,
    /// The names in the hook's `services`. Without them, the hook affects every service of its host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) affected: Option<Vec<String>>,
    /// Whether `verify` failed already before the change, if it was run then; see [`TurnTerms::is_degraded`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) was_failing: Option<bool>,
}

/// The last lines that a failed step has printed. They can contain any secret, so members keep them only in memory.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct StepOutput {
    /// The digest of the keys with which the step has failed, as in `View::state`.
    pub(crate) state: String,
    pub(crate) text: String,
    /// The last journal lines of the units in the hook's `services`.
    pub(crate) journal: String,
    /// Whether the hook has `show-output: readers`. Otherwise only root may read the text.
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

/// The proof that a step comes from the host that it names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StepTrust {
    /// Any caller that may read the keys. Its step counts only within its rollout.
    #[default]
    Unproven,
    /// Access control is off.
    Open,
    /// An enrolled host, or root.
    Proven,
}

/// The part of a step in the log that the member adds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepOrigin {
    /// Seconds since 1970.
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
    /// There is room, which another waiter has yet to take.
    Preceded,
    Ready,
}

/// The situation of one hook or reboot, in a response or from a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TurnNews {
    pub(crate) revision: u64,
    /// The revision of the last request for a confirmation.
    pub(crate) probe: u64,
    /// Whether an operator has drained the host.
    pub(crate) is_drained: bool,
    /// Whether the host was resumed, and the hook has not caught up since.
    pub(crate) is_behind: bool,
    pub(crate) place: QueuePlace,
    /// Whether the files of the last step have passed the hold on some host.
    pub(crate) skips_hold: bool,
    /// The last state that passed, for a new host during a halt. A watch needs no rights, and so never has it.
    pub(crate) last_good: Option<View>,
    /// The terms of the hook's turn. They are none below cluster version 6, and empty without a turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) terms: Option<TurnTerms>,
    /// The state that last succeeded on the whole rollout, which a rollback returns to. A watch never has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) proven: Option<String>,
    /// Whether a service has gone down since the host passed. It is none below cluster version 6, and from older agents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) has_lost_service: Option<bool>,
}

/// The facts about the fleet that a host needs during its turn.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct TurnTerms {
    /// The keys of the affected instances whose traffic another instance can take, in the form of `to_service_keys`. Only
    /// these may be withdrawn before the command.
    pub(crate) replaceable: Vec<String>,
    /// Whether a service that may be unrelated to the hook was down before the turn. The hook then runs `verify` once
    /// before the change, which shows whether its own service is among those that were down.
    pub(crate) is_degraded: bool,
    /// Whether root has allowed this change whatever it takes down, so that a failing follower must not stop it.
    pub(crate) is_overridden: bool,
}

/// The cause of a wait, from cluster version 6 on. It is text, so that programs can show the causes that later releases add.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListedBlocker {
    /// A stable name, such as `last-instance` or `failing-follower`.
    pub(crate) kind: String,
    pub(crate) reason: String,
    /// Whether no pending turn can end the wait, so that it needs a repair or an operator.
    pub(crate) is_stuck: bool,
    /// The command that ends the wait.
    pub(crate) command: Option<String>,
    /// The harm that the command would do, as a phrase that follows "which", such as "takes /services/web down".
    pub(crate) consequence: Option<String>,
}

impl ListedBlocker {
    /// The kinds that programs act on.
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

/// A watch for the news of a hook or, without a group, of a reboot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TurnWatch {
    pub(crate) group: Option<Group>,
    pub(crate) known: TurnNews,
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
    /// It takes no room, and matters only to the last instance of a service.
    Drained,
}

/// The part of a reboot's drain that makes it wait for room.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RebootQueueing {
    pub(crate) services: Vec<String>,
    pub(crate) is_overdue: bool,
}

/// A request for the drain of a reboot or, without a reason, to leave the queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RebootRequest {
    pub(crate) host: String,
    pub(crate) reason: Option<String>,
    pub(crate) seen: u64,
    pub(crate) is_overdue: bool,
    pub(crate) origin: StepOrigin,
}

/// A request for the rollouts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RolloutQuery {
    /// Prefixes that the caller may read. The rollouts that overlap them are listed too.
    pub(crate) prefixes: Vec<(Api, String)>,
    /// The rollouts whose hosts are to confirm their files.
    pub(crate) probe: Vec<Group>,
}

impl StepTrust {
    /// Returns whether the step counts beyond its own rollout.
    pub(crate) fn is_trusted(self) -> bool {
        self != Self::Unproven
    }
}

impl TurnNews {
    /// Returns whether a host that knows the other news has to act.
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
