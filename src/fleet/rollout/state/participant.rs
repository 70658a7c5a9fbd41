//! A host's part in one rollout, as a state machine.
//!
//! ```text
//!             wait           begin            pass
//!   Applied ------> Waiting ------> Changing ------> Applied
//!                                      | fail
//!            +-------------------------+-----------------+
//!            v                         v                 v
//!         Rejected                RollingBack -------> Broken
//!                                      v
//!                                 RolledBack
//! ```
//!
//! Each failed state leads back to `Changing` with a new turn. A host reports facts, and its messages may be lost, so no
//! transition refuses the state that it starts from.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::host::{ServiceInstance, Ticket};
use crate::fleet::rollout::{Group, KeyScope, Phase, StepTrust, View, matches_service_name};

/// The number of retries that count as progress. A host that is set aside may keep retrying for ever.
const RETRIES_MAX: u8 = 2;

/// The record of one host's hook in a rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Participant {
    /// The revision of its last step or operator command. It outdates the requests that were made before.
    pub(crate) revision: u64,
    pub(crate) hook: HookSettings,
    pub(crate) state: ParticipantState,
    /// The version of the keys that `state` refers to.
    pub(crate) view: View,
    /// Its pending request for a turn. A host that has failed asks for other keys while it stays in its failed state.
    pub(crate) request: Option<TurnRequest>,
    pub(crate) priority: Priority,
    /// The last version of the keys that passed on this host.
    pub(crate) passed: Option<View>,
    /// The digest of the hook file at that time.
    pub(crate) passed_file: Option<String>,
    /// The digest of the hook file when the whole rollout last succeeded.
    pub(crate) succeeded_file: Option<String>,
    /// The index of the last version that it reported as applied.
    pub(crate) applied_index: Option<u64>,
    /// The time at which it last began a change, in seconds since 1970.
    pub(crate) began_at: u64,
    /// The index of the version with which it began that change.
    pub(crate) began_index: u64,
    /// The time at which it began the last change that passed before that one.
    pub(crate) earlier_began_at: u64,
    /// Whether a failure has replaced the files of `passed`. A rollback may have gone further back than those.
    pub(crate) has_lost_passed_files: bool,
    /// The index of the oldest version that such a rollback may have returned to.
    pub(crate) rollback_index: u64,
    /// The number of times that it has begun the values of `view` again after failing with them.
    pub(crate) retries: u8,
    /// The observation of its services since its last turn.
    pub(crate) watch: Option<Watch>,
    /// The keys of the instances that have gone down during its unfinished change. Its command probably restarts them.
    pub(crate) disrupted: BTreeSet<String>,
    /// The keys of the instances that the host has given up for a role since it last passed a turn, as a promoted replica does.
    pub(crate) former_roles: BTreeSet<String>,
    /// The last probe that the hook has confirmed.
    pub(crate) confirmed: u64,
    /// The version of the keys that root has allowed it to apply, whatever that takes down.
    pub(crate) overridden: Option<View>,
    /// Whether its host reports that the hook's process is not running.
    pub(crate) is_stopped: bool,
}

/// The description of a hook, from its last step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HookSettings {
    pub(crate) at_once: u32,
    pub(crate) recursive: bool,
    pub(crate) trust: StepTrust,
    /// The digest of the hook file. An agent of 0.2.0 sends none.
    pub(crate) file: Option<String>,
    /// The hook's keys other than the one that names the rollout.
    pub(crate) keys: Vec<String>,
    /// The labels of the keys that hold the hook's templates.
    pub(crate) source_keys: Vec<String>,
    /// The hook's `services`. Without them, it affects every service of its host.
    pub(crate) services: Option<Vec<String>>,
    /// Whether the hook has never passed on this host.
    pub(crate) is_new: bool,
}

/// The state of a host in a rollout. A change has no turn if the host had no live service, or was drained or released.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum ParticipantState {
    Applied,
    #[default]
    Waiting,
    /// The host cannot begin, for example because its disk is full.
    Unable {
        reason: String,
    },
    Changing {
        turn: Option<Turn>,
    },
    RollingBack {
        turn: Option<Turn>,
        failure: Failure,
    },
    /// The change has failed, and the host has no rollback or that has failed too.
    Broken {
        turn: Option<Turn>,
        failure: Failure,
    },
    RolledBack {
        failure: Failure,
    },
    /// The change has failed before any file was replaced.
    Rejected {
        failure: Failure,
    },
    /// The cluster was restored. The host holds a turn until it reports, because it may have begun a change since the backup.
    Unconfirmed {
        turn: Turn,
        in_backup: Box<ParticipantState>,
    },
}

/// The permission to take a host's affected services down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Turn {
    /// The revision at which it was granted.
    pub(crate) revision: u64,
    /// The run of the host's daemon that holds it, if that is known.
    pub(crate) holder: Option<u64>,
    /// The availability of the host before the turn.
    pub(crate) availability: Availability,
    /// The keys of the affected instances that were working before the turn.
    pub(crate) working: Vec<String>,
    /// Whether the change brings in a local edit. The hook may have read a further edit by the time it reports.
    pub(crate) is_edit: bool,
}

/// The combined health of the instances that a hook affects on one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Availability {
    /// No instance has failed. This includes a host without instances.
    #[default]
    Up,
    /// Some instances have failed. For a turn, this includes a lost service that has only just returned.
    Degraded,
    /// All instances have failed.
    Down,
}

/// A failed change on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    /// The reason why the rollout continues without this host, if it does.
    pub(crate) set_aside: Option<SetAside>,
    /// Whether a host that was set aside may try the same change again.
    pub(crate) may_retry: bool,
}

/// The reason why a failure is not blamed on the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum SetAside {
    /// The service was down before the turn.
    WasDown,
    /// The hosts without the change have failed at the same time.
    SharedFailure,
    /// The fleet runs these values, or has run them before.
    KnownGood,
}

/// A host's request for a turn.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TurnRequest {
    pub(crate) ticket: Ticket,
    /// The version that it wants to apply. It is none once the host seems absent: the request then keeps its place, but
    /// delays no other host.
    pub(crate) wanted: Option<View>,
    /// Whether the host has no live service, and so needs no turn.
    pub(crate) is_idle: bool,
    /// Whether the host has a change that has neither passed nor been rolled back.
    pub(crate) is_unfinished: bool,
    /// Whether the host has failed with the wanted values, and has nothing to go back to.
    pub(crate) is_retry: bool,
}

/// A host's place in the order of turns, apart from its health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Priority {
    /// It was resumed after a drain, and goes first until it has the current values.
    CatchingUp,
    /// It has rolled back, and goes first, so that a second bad value reaches no further host.
    Canary,
    #[default]
    Normal,
    /// It should have gone first, but did not ask in time. No host waits for it until its next step.
    Skipped,
    /// An operator has released it, so it goes last.
    Released,
}

/// The observation of a host's services after it has applied a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub(crate) enum Watch {
    /// The instances with these keys must keep working until the rollout ends.
    Observing { keys: Vec<String> },
    /// The instance `lost` has failed. `is_shared` tells whether hosts without the change have failed with it.
    Lost {
        keys: Vec<String>,
        lost: String,
        is_shared: bool,
    },
    /// The host was down before its turn, and passes only if its services return.
    Returning,
    /// The instance has stayed down, and the rollout has halted or continues without this host.
    Down { key: String, was_working: bool },
}

impl HookSettings {
    /// Returns the keys that the hook watches in a rollout.
    pub(crate) fn scope(&self, group: &Group) -> KeyScope {
        KeyScope {
            api: group.api,
            keys: [&group.key]
                .into_iter()
                .chain(&self.keys)
                .cloned()
                .collect(),
            recursive: self.recursive,
        }
    }

    /// Returns whether the hook's command may take an instance down.
    pub(crate) fn affects(&self, key: &str, instance: &ServiceInstance) -> bool {
        let Some(names) = &self.services else {
            return true;
        };
        names
            .iter()
            .any(|name| matches_service_name(name, key, instance.unit.as_deref()))
    }
}

impl Watch {
    /// Returns whether an instance is under observation because it worked before or after the change.
    pub(crate) fn was_working(&self, instance: &str) -> bool {
        match self {
            Self::Observing { keys } | Self::Lost { keys, .. } => {
                keys.iter().any(|key| key == instance)
            }
            Self::Down { key, was_working } => *was_working && key == instance,
            Self::Returning => false,
        }
    }
}

impl Turn {
    /// Creates a turn for a host that may be changing, although the records have no grant for it.
    pub(crate) fn assumed(revision: u64) -> Self {
        Self {
            revision,
            ..Self::default()
        }
    }
}

impl ParticipantState {
    /// Returns the name that the protocol has for this state.
    pub(crate) fn phase(&self) -> Phase {
        match self {
            Self::Applied => Phase::Applied,
            Self::Waiting | Self::Unable { .. } => Phase::Waiting,
            Self::Changing { .. } => Phase::Changing,
            Self::RollingBack { .. } => Phase::RollingBack,
            Self::Broken { .. } => Phase::Failed,
            Self::RolledBack { .. } => Phase::RolledBack,
            Self::Rejected { .. } => Phase::Rejected,
            Self::Unconfirmed { in_backup, .. } => in_backup.phase(),
        }
    }

    pub(crate) fn turn(&self) -> Option<&Turn> {
        match self {
            Self::Changing { turn }
            | Self::RollingBack { turn, .. }
            | Self::Broken { turn, .. } => turn.as_ref(),
            Self::Unconfirmed { turn, .. } => Some(turn),
            Self::Applied
            | Self::Waiting
            | Self::Unable { .. }
            | Self::RolledBack { .. }
            | Self::Rejected { .. } => None,
        }
    }

    pub(crate) fn turn_mut(&mut self) -> Option<&mut Turn> {
        match self {
            Self::Changing { turn }
            | Self::RollingBack { turn, .. }
            | Self::Broken { turn, .. } => turn.as_mut(),
            Self::Unconfirmed { turn, .. } => Some(turn),
            Self::Applied
            | Self::Waiting
            | Self::Unable { .. }
            | Self::RolledBack { .. }
            | Self::Rejected { .. } => None,
        }
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        match self {
            Self::RollingBack { failure, .. }
            | Self::Broken { failure, .. }
            | Self::RolledBack { failure }
            | Self::Rejected { failure } => Some(failure),
            Self::Unconfirmed { in_backup, .. } => in_backup.failure(),
            Self::Applied | Self::Waiting | Self::Unable { .. } | Self::Changing { .. } => None,
        }
    }
}

impl Participant {
    /// Returns whether the hook is running a command in a turn.
    pub(crate) fn is_running(&self) -> bool {
        self.is_changing() && self.has_turn()
    }

    /// Returns whether the hook is running a command, with or without a turn. A hook that asks again has been interrupted.
    pub(crate) fn is_changing(&self) -> bool {
        matches!(self.state.phase(), Phase::Changing | Phase::RollingBack) && self.request.is_none()
    }

    pub(crate) fn has_turn(&self) -> bool {
        self.state.turn().is_some()
    }

    /// Returns whether a change has failed, and has not been rolled back.
    pub(crate) fn is_broken(&self) -> bool {
        matches!(self.state.phase(), Phase::RollingBack | Phase::Failed)
    }

    /// Returns whether it has failed so often with the same values that nothing should wait for its next try.
    pub(crate) fn keeps_failing(&self) -> bool {
        self.retries > RETRIES_MAX
    }

    pub(crate) fn has_failed_with(&self, view: &View) -> bool {
        self.state.failure().is_some() && self.view.has_values_of(view)
    }

    pub(crate) fn has_passed_with(&self, view: &View) -> bool {
        self.passed
            .as_ref()
            .is_some_and(|passed| passed.has_values_of(view))
    }

    pub(crate) fn set_aside(&self) -> Option<SetAside> {
        self.state.failure()?.set_aside
    }

    pub(crate) fn wanted(&self) -> Option<&View> {
        self.request.as_ref()?.wanted.as_ref()
    }

    /// Returns whether the hook file has changed since the hook last passed.
    pub(crate) fn has_edited_file(&self) -> bool {
        self.passed_file.is_some() && self.passed_file != self.hook.file
    }

    /// Returns whether applying a view would bring in a local edit, such as one of the hook file or of a template.
    pub(crate) fn is_edit(&self, view: &View) -> bool {
        let renders_other_files = self
            .passed
            .as_ref()
            .is_some_and(|passed| passed.has_values_of(view) && passed.content != view.content);
        self.has_edited_file() || renders_other_files
    }

    /// Returns whether root has allowed this host to apply a view, whatever that takes down.
    pub(crate) fn is_overridden(&self, view: &View) -> bool {
        self.overridden
            .as_ref()
            .is_some_and(|allowed| allowed.is_like(view))
    }

    /// Transitions a host without an unfinished change to `Waiting`. Its failure with the same values stays visible.
    pub(crate) fn wait(&mut self, view: &View) {
        self.end_turn();

        if !self.has_failed_with(view) {
            self.enter(ParticipantState::Waiting, view);
        } else if let Some(failure) = self.state.failure().cloned()
            && self.is_broken()
            && !self.hook.is_new
        {
            // The host is working again, so the report of its rollback was lost.
            self.state = ParticipantState::RolledBack { failure };
        }
    }

    /// Returns whether an instance that the hook affects has begun to fail after the hook last began a change.
    pub(crate) fn has_failed_since_change(&self, key: &str, instance: &ServiceInstance) -> bool {
        self.has_failed_after(self.began_at, key, instance)
    }

    /// Returns whether an instance that the hook affects has begun to fail after a time, in seconds since 1970.
    pub(crate) fn has_failed_after(
        &self,
        time: u64,
        key: &str,
        instance: &ServiceInstance,
    ) -> bool {
        self.hook.affects(key, instance)
            && instance.failing_since > Some(time)
            && !self.former_roles.contains(key)
    }

    /// Returns whether a service has failed under observation, even if the rollout has not halted yet.
    pub(crate) fn is_losing_service(&self) -> bool {
        matches!(self.watch, Some(Watch::Lost { .. } | Watch::Down { .. }))
    }

    /// Transitions to `Unable`, which returns the turn and lets other hosts go first.
    pub(crate) fn give_up(&mut self, view: &View, reason: &str) {
        let reason = reason.to_owned();
        self.enter(ParticipantState::Unable { reason }, view);
        self.request = None;
        self.stop_going_first();
    }

    /// Transitions to `Changing`.
    pub(crate) fn begin(&mut self, view: &View, turn: Option<Turn>) {
        if turn.is_some() && self.priority == Priority::Released {
            self.priority = Priority::Normal;
        }

        if self.has_failed_with(view) {
            self.retries = self.retries.saturating_add(1);
        }

        if self.applied_index >= Some(self.began_index) {
            self.earlier_began_at = self.began_at;
        }

        self.enter(ParticipantState::Changing { turn }, view);
        self.began_index = view.index;
        self.request = None;
        self.watch = None;
    }

    /// Transitions to `Applied`, which ends the turn.
    pub(crate) fn pass(&mut self, view: &View) {
        self.enter(ParticipantState::Applied, view);
        self.request = None;
        self.overridden = None;
        self.priority = Priority::Normal;
        self.hook.is_new = false;

        let has_keys_of_cluster = view.state != View::NONE;
        self.passed = has_keys_of_cluster.then(|| view.clone());
        self.passed_file.clone_from(&self.hook.file);
        self.applied_index = Some(view.index);
        self.has_lost_passed_files = false;
    }

    /// Transitions to the failed state that the host has reported.
    pub(crate) fn fail(&mut self, view: &View, phase: Phase, failure: Failure) {
        let turn = self.state.turn().cloned();
        let blocks_other_hosts = failure.set_aside.is_none() && !self.hook.is_new;

        let state = if phase == Phase::Rejected {
            ParticipantState::Rejected { failure }
        } else if phase == Phase::RolledBack {
            ParticipantState::RolledBack { failure }
        } else if phase == Phase::RollingBack {
            ParticipantState::RollingBack { turn, failure }
        } else if blocks_other_hosts {
            ParticipantState::Broken { turn, failure }
        } else {
            ParticipantState::Broken {
                turn: None,
                failure,
            }
        };
        self.enter(state, view);
        self.has_lost_passed_files |= phase != Phase::Rejected;
    }

    /// Transitions to `Unconfirmed` after a restore, unless the host has a turn already or was released.
    pub(crate) fn await_confirmation(&mut self, revision: u64) {
        self.request = None;
        self.watch = None;

        if let Some(turn) = self.state.turn_mut() {
            turn.holder = None;
        } else if self.priority != Priority::Released {
            self.state = ParticipantState::Unconfirmed {
                turn: Turn::assumed(revision),
                in_backup: Box::new(std::mem::take(&mut self.state)),
            };
        }
    }

    /// Takes the turn away, and leaves the rest of the state as it is.
    pub(crate) fn end_turn(&mut self) {
        if let ParticipantState::Changing { turn }
        | ParticipantState::RollingBack { turn, .. }
        | ParticipantState::Broken { turn, .. } = &mut self.state
        {
            *turn = None;
        } else if let ParticipantState::Unconfirmed { in_backup, .. } = &mut self.state {
            // Do not claim that the host is up to date: it may have applied other files since the backup.
            self.state = if **in_backup == ParticipantState::Applied {
                ParticipantState::Waiting
            } else {
                std::mem::take(in_backup)
            };
        }
    }

    /// Lets the other hosts continue without this one, at an operator's command.
    pub(crate) fn release(&mut self) {
        self.end_turn();
        self.request = None;
        self.priority = Priority::Released;
    }

    /// Lets a host that was set aside try the same change again.
    pub(crate) fn allow_retry(&mut self) {
        if let ParticipantState::Broken { failure, .. } | ParticipantState::RolledBack { failure } =
            &mut self.state
        {
            failure.may_retry = failure.set_aside.is_some();
        }
    }

    /// Keeps the request of a host that seems absent from delaying others, until the host asks again.
    pub(crate) fn suspend_request(&mut self) {
        if let Some(request) = &mut self.request {
            request.wanted = None;
        }
    }

    pub(crate) fn stop_going_first(&mut self) {
        if self.priority != Priority::Released {
            self.priority = Priority::Normal;
        }
    }

    fn enter(&mut self, state: ParticipantState, view: &View) {
        if state == ParticipantState::Applied || !self.view.has_values_of(view) {
            self.retries = 0;
        }

        let is_unfinished = matches!(
            state.phase(),
            Phase::Changing | Phase::RollingBack | Phase::Failed
        );
        if !is_unfinished {
            self.disrupted.clear();
        }

        self.state = state;
        self.view = view.clone();
    }
}
