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
//! Each failed state leads back to `Changing` with a new turn. Every transition is accepted from any state, because a host
//! reports what has already happened, and its earlier messages may have been lost.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::host::{ServiceInstance, Ticket};
use super::installed::{Began, Files, Installed, Watch};
use crate::rollout::{
    Group, HostRestart, KeyScope, MinHealthy, Pace, Phase, StepTrust, TurnStage, View,
    matches_service_name,
};

/// The number of times that a failing host may retry before the other hosts stop waiting for it.
/// The failing host may keep retrying after that.
const RETRIES_MAX: u8 = 2;

/// The record of one host's hook in a rollout. `migrate` converts it to and from its stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Participant {
    /// The fleet state's revision when the host or an operator last changed this record. A request
    /// based on an earlier revision is rejected as outdated.
    pub revision: u64,
    pub hook: HookSettings,
    pub installed: Installed,
    pub attempt: LatestAttempt,
    /// The host's pending request for a turn. It is separate from `attempt`, because a host can be
    /// in a failed state and waiting for a turn at the same time.
    pub request: Option<TurnRequest>,
    pub priority: Priority,
    /// The digest of the hook file that this host used in the last successful rollout.
    pub succeeded_file: Option<String>,
    /// The number of the last probe that this hook has acknowledged. A probe is a request to reread
    /// the hook file and keys (see `Rollout::probe`).
    pub confirmed: u64,
    /// The version of the keys for which root has overridden the health-based safety checks. This
    /// host may apply that version even if it causes an outage.
    pub overridden: Option<View>,
    pub restart: Option<HostRestart>,
    /// Whether the host reports that the hook's process is not running.
    pub is_stopped: bool,
}

/// The change that a host is waiting for, is applying, or has last ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LatestAttempt {
    pub state: ParticipantState,
    /// The version of the keys that `state` refers to.
    pub view: View,
    /// The start of the host's latest turn, whatever its result.
    pub began: Began,
    /// The number of times that the host has retried the values in `view` after failing to apply them.
    pub retries: u8,
    /// The keys of this host's services that have gone down since the hook began its current
    /// change, probably because its command restarted them.
    pub disrupted: BTreeSet<String>,
    pub setback: Option<Setback>,
}

/// The last attempt of a host with a [`Pace`], if its disk or its `prepare` has ended that attempt
/// before any file was replaced. Such a fault tends to last, so the host goes after the others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Setback {
    pub reason: String,
    /// The time for which a failed `prepare` has held its turn.
    pub seconds: u64,
}

/// A hook's settings, as sent in its host's latest rollout request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HookSettings {
    pub at_once: u32,
    pub recursive: bool,
    pub trust: StepTrust,
    /// The digest of the hook file, or `None` in a migrated record, until the host's next step.
    pub file: Option<String>,
    /// The value of `HookFacts::rendered`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rendered: Option<String>,
    /// The additional keys that the hook watches. The hook's first key is omitted, because it is
    /// already part of the rollout's identifier.
    pub keys: Vec<String>,
    /// The keys that hold the hook's templates, formatted for display.
    pub source_keys: Vec<String>,
    /// The hook's `services` setting. `None` means that the hook affects every service on its host.
    pub services: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_healthy: Option<MinHealthy>,
    /// Whether the hook has never succeeded on this host.
    pub is_new: bool,
    /// Whether the hook has a command, or `None` in an old record, until the host's next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_command: Option<bool>,
    /// Whether the hook has a `prepare` that has not passed on this host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub must_prepare: bool,
    /// Whether the hook has an untried local edit, or `None` if the step does not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_edited: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pace: Option<Pace>,
    /// The value of `HookFacts::limit_seconds`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_seconds: Option<u64>,
}

/// The state of a host in a rollout.
///
/// A variant's `turn` is `None` in two cases: the host had no running service and needed no turn,
/// or its turn was revoked, for example by a drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum ParticipantState {
    Applied,
    #[default]
    Waiting,
    /// The host cannot start applying the change, for example because its disk is full.
    Unable {
        reason: String,
        /// Whether the cause is on this host. Otherwise the host has only postponed its turn.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_own_fault: bool,
    },
    Changing {
        turn: Option<Turn>,
    },
    RollingBack {
        turn: Option<Turn>,
        failure: Failure,
    },
    /// The change failed, and rollback is unavailable or has failed too.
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
    /// The cluster was restored from a backup, and the host has not reported since. The host is
    /// assumed to hold a turn, because it may have begun a change after the backup.
    Unconfirmed {
        turn: Turn,
        in_backup: Box<ParticipantState>,
    },
}

/// A host's permission to apply a change. While the host holds the turn, its affected services may
/// be down.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Turn {
    /// The value of `FleetState::revision` when the turn was granted.
    pub revision: u64,
    /// The ID of the daemon process that holds the turn, if known.
    pub holder: Option<u64>,
    /// The combined health of the host's affected service instances when the turn was granted. An
    /// assumed turn has the default, so `Up` is no evidence against a change.
    pub availability: Availability,
    /// The keys of the service instances that the hook affects and that were working before the
    /// turn.
    pub working: Vec<String>,
    /// Whether the turn was granted to apply an edited hook file or template. Editing a file during
    /// the turn does not by itself set this flag.
    pub is_edit: bool,
    #[serde(skip_serializing_if = "TurnStage::is_default")]
    pub stage: TurnStage,
    /// Whether the host has a [`Pace`], and was down while another host was up. Such a turn runs
    /// beside the others, and has no rollback.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_repair: bool,
    /// Whether the host had the primary when the turn was granted. Such a turn runs alone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_primary: bool,
}

/// The combined health of the instances that a hook affects on one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Availability {
    /// No instance has failed. This includes a host without instances.
    #[default]
    Up,
    /// Some, but not all, instances have failed.
    ///
    /// A turn also starts as `Degraded` if an instance is up but failed recently, because that
    /// instance could be crash-looping.
    Degraded,
    /// All instances have failed.
    Down,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Failure {
    pub reason: String,
    /// The reason why the rollout continues without this host, if it does.
    pub set_aside: Option<SetAside>,
    /// Whether the host may retry the same change, after the rollout has continued without it.
    pub may_retry: bool,
    /// Whether the host has a [`Pace`], and its service came up and then failed again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_relapsed: bool,
}

/// The reason why a failure is not blamed on the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SetAside {
    /// The service was down before the turn.
    WasDown,
    /// Hosts without the change failed at the same time, so the change is probably not the cause.
    SharedFailure,
    /// The same key values work on other hosts, or have worked there before.
    KnownGood,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TurnRequest {
    pub ticket: Ticket,
    /// The version of the keys that the host wants to apply. `None` while the host is unresponsive,
    /// so that the request keeps its place in the queue but delays no other host.
    pub wanted: Option<View>,
    /// Whether the host has no running service to disrupt. If so, it may apply the change without a
    /// turn.
    pub is_idle: bool,
    /// Whether the host began a change that has neither succeeded nor been rolled back.
    pub is_unfinished: bool,
    /// Whether the host is retrying values that already failed on it. A host does so if it has
    /// nothing to roll back to.
    pub is_retry: bool,
    /// Whether the turn would interrupt no unit. Only a site's host says so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_reloads: bool,
}

/// A host's base priority in the rollout queue. The final order also depends on the health of the
/// host's services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Priority {
    /// The host has returned from a drain, and goes first until it has applied the current values.
    CatchingUp,
    /// The host has rolled back a failed change. It is the first to try the next change, so that if
    /// that change is bad too, no second host is disrupted.
    Canary,
    #[default]
    Normal,
    /// The host should have gone first, but did not request its turn in time. Other hosts stop
    /// waiting for this host until it sends another request.
    Skipped,
    /// The rollout has continued without the host, at an operator's command or because the host was
    /// gone. The host goes last.
    Released,
}

impl HookSettings {
    /// Returns all keys that the hook watches: `group.key`, followed by `self.keys`.
    pub fn scope(&self, group: &Group) -> KeyScope {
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

    /// Returns a text that is equal on the hosts which get the same files and settings from their `view`.
    pub fn identify_files(&self, view: &View) -> String {
        match &self.rendered {
            Some(rendered) => format!("{}+{rendered}", view.content),
            None => view.content.clone(),
        }
    }

    pub fn has_before_start(&self) -> bool {
        self.pace.is_some_and(|pace| pace.has_before_start)
    }

    /// Returns whether the hook's command may take `instance` down, according to the hook's
    /// `services` setting.
    pub fn affects(&self, key: &str, instance: &ServiceInstance) -> bool {
        self.names(key, instance.unit.as_deref())
    }

    /// Returns whether the hook's `services` setting covers the announcer of `key`, which is bound to `unit`.
    pub fn names(&self, key: &str, unit: Option<&str>) -> bool {
        let Some(names) = &self.services else {
            return true;
        };
        names
            .iter()
            .any(|name| matches_service_name(name, key, unit))
    }
}

impl Turn {
    /// Creates a turn for a host that may already be applying a change, but whose turn is missing
    /// from the rollout's records. This can happen after `host forget` or a restore from backup.
    pub fn assumed(revision: u64) -> Self {
        Self {
            revision,
            ..Self::default()
        }
    }
}

impl ParticipantState {
    /// Converts this state to the coarser [`Phase`] that the API uses.
    fn phase(&self) -> Phase {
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

    fn turn(&self) -> Option<&Turn> {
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

    pub fn turn_mut(&mut self) -> Option<&mut Turn> {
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

    fn failure(&self) -> Option<&Failure> {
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
    /// Returns the active monitoring of the host's services. A change may restart them, so the
    /// monitoring is suspended until the change ends. It resumes unless the host reports that it has
    /// replaced files.
    pub fn watch(&self) -> Option<&Watch> {
        if self.has_open_attempt() {
            return None;
        }
        self.installed.watch.as_ref()
    }

    /// Returns whether the host has begun a change and has reported no result, even if it has lost
    /// its turn or asks for another.
    pub fn has_open_attempt(&self) -> bool {
        matches!(self.attempt.state, ParticipantState::Changing { .. })
    }

    pub fn phase(&self) -> Phase {
        self.attempt.state.phase()
    }

    pub fn turn(&self) -> Option<&Turn> {
        self.attempt.state.turn()
    }

    pub fn failure(&self) -> Option<&Failure> {
        self.attempt.state.failure()
    }

    pub fn is_running(&self) -> bool {
        self.is_changing() && self.has_turn()
    }

    /// Returns whether the hook is applying or rolling back a change, with or without a turn.
    ///
    /// Returns false if the hook was interrupted and is now requesting a new turn.
    pub fn is_changing(&self) -> bool {
        matches!(self.phase(), Phase::Changing | Phase::RollingBack) && self.request.is_none()
    }

    pub fn has_turn(&self) -> bool {
        self.turn().is_some()
    }

    /// Returns whether the host's turn is only assumed, because the cluster was restored from a backup.
    pub fn is_unconfirmed(&self) -> bool {
        matches!(self.attempt.state, ParticipantState::Unconfirmed { .. })
    }

    /// Returns the stage of the host's turn while it applies a change.
    pub fn stage(&self) -> Option<TurnStage> {
        let turn = self.turn()?;
        (self.phase() == Phase::Changing).then_some(turn.stage)
    }

    /// Returns whether the host may be running `before-start`, so that no other host may.
    pub fn has_start_lock(&self) -> bool {
        self.is_running() && self.stage() == Some(TurnStage::Starting)
    }

    /// Returns whether the host has a [`Pace`], and its service has stayed down in its last try.
    pub fn has_failed_repair(&self) -> bool {
        self.hook.pace.is_some() && self.set_aside() == Some(SetAside::WasDown)
    }

    /// Returns whether a change has failed, and has not been rolled back.
    pub fn is_broken(&self) -> bool {
        matches!(self.phase(), Phase::RollingBack | Phase::Failed)
    }

    /// Returns whether this host has retried the same values so often that the other hosts should
    /// stop waiting for it.
    pub fn keeps_failing(&self) -> bool {
        self.attempt.retries > RETRIES_MAX
    }

    pub fn has_failed_with(&self, view: &View) -> bool {
        self.failure().is_some() && self.attempt.view.has_values_of(view)
    }

    pub fn has_passed_with(&self, view: &View) -> bool {
        let passed = self.installed.passed.as_ref();
        passed.is_some_and(|passed| passed.has_values_of(view))
    }

    pub fn set_aside(&self) -> Option<SetAside> {
        self.failure()?.set_aside
    }

    pub fn wanted(&self) -> Option<&View> {
        self.request.as_ref()?.wanted.as_ref()
    }

    /// Returns the version of the keys that the host asks for, or else that of its latest attempt.
    pub fn latest_view(&self) -> &View {
        self.wanted().unwrap_or(&self.attempt.view)
    }

    /// Returns whether the hook has succeeded on this host, but the cluster has no record of that,
    /// as after `host forget`.
    pub fn has_unknown_success(&self) -> bool {
        self.installed.passed.is_none() && !self.hook.is_new
    }

    /// Returns whether the host asks to apply a change without a turn, because no service runs there.
    pub fn is_idle(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.is_idle)
    }

    /// Returns whether the hook file has changed since the hook last succeeded.
    pub fn has_edited_file(&self) -> bool {
        self.installed.file.is_some() && self.installed.file != self.hook.file
    }

    /// Returns whether applying `view` would also activate a local edit of the hook file or a template.
    pub fn is_edit(&self, view: &View) -> bool {
        let renders_other_files = self
            .installed
            .passed
            .as_ref()
            .is_some_and(|passed| passed.has_values_of(view) && passed.content != view.content);
        self.has_edited_file() || renders_other_files
    }

    /// Returns whether the root user has allowed this host to apply the keys in `view`, even if
    /// that causes an outage.
    pub fn is_overridden(&self, view: &View) -> bool {
        self.overridden
            .as_ref()
            .is_some_and(|allowed| allowed.is_like(view))
    }

    /// Ends the host's turn, and records that the host is waiting to apply the given version of the
    /// keys.
    ///
    /// Call this only if the host reports no unfinished change or rollback.
    pub fn wait(&mut self, view: &View) {
        self.end_turn();

        // A host that has already failed with these values stays in a failed state.
        if !self.has_failed_with(view) {
            self.enter(ParticipantState::Waiting, view);
        } else if let Some(failure) = self.failure().cloned()
            && self.is_broken()
            && !self.hook.is_new
        {
            // The host reports nothing unfinished, so assume that it has rolled back and that the
            // message about the rollback was lost.
            self.attempt.state = ParticipantState::RolledBack { failure };
        }
    }

    /// Returns whether the hook affects `instance`, and the instance started failing after the Unix
    /// time `time`.
    pub fn has_failed_after(&self, time: u64, key: &str, instance: &ServiceInstance) -> bool {
        // Exclude services that stopped because of a promotion. For example, a new database primary
        // is expected to fail its replica health check.
        self.hook.affects(key, instance)
            && instance.failing_since > Some(time)
            && !self.installed.former_roles.contains(key)
    }

    /// Returns whether one of this host's services was found to be down after the host applied the
    /// change. This can be true before the failure has halted the rollout.
    pub fn is_losing_service(&self) -> bool {
        matches!(self.watch(), Some(Watch::Lost { .. } | Watch::Down { .. }))
    }

    /// Returns whether a service has just failed after the change, and also on hosts without it.
    pub fn has_shared_loss(&self) -> bool {
        matches!(self.watch(), Some(Watch::Lost { is_shared, .. }) if *is_shared)
    }

    /// Returns whether a service has just failed after the change, unlike on hosts without it.
    pub fn has_own_loss(&self) -> bool {
        matches!(self.watch(), Some(Watch::Lost { is_shared, .. }) if !is_shared)
    }

    /// Records that the host cannot start applying `view`, a version of the keys. The host gives up
    /// its turn and its place in the queue.
    pub fn give_up(&mut self, view: &View, reason: &str, has_own_fault: bool) {
        let reason = reason.to_owned();
        self.enter(
            ParticipantState::Unable {
                reason,
                has_own_fault,
            },
            view,
        );
        self.request = None;
        self.stop_going_first();
    }

    /// Records that the host has started to apply `view`, a version of the keys. Counts the attempt
    /// as a retry if the same values have failed on this host.
    pub fn begin(&mut self, view: &View, turn: Option<Turn>) {
        if turn.is_some() && self.priority == Priority::Released {
            self.priority = Priority::Normal;
        }

        let follows_setback = self.attempt.setback.is_some() && !self.has_turn();
        if self.has_failed_with(view) || follows_setback {
            self.attempt.retries = self.attempt.retries.saturating_add(1);
        }

        self.enter(ParticipantState::Changing { turn }, view);
        self.attempt.began.index = view.index;
        self.request = None;
    }

    /// Records that the host has successfully applied the keys in `view`, and ends its turn.
    pub fn pass(&mut self, view: &View) {
        self.enter(ParticipantState::Applied, view);
        self.request = None;
        self.overridden = None;
        self.priority = Priority::Normal;
        self.hook.is_new = false;

        let has_keys_of_cluster = view.state != View::NONE;
        self.installed.passed = has_keys_of_cluster.then(|| view.clone());
        self.installed.file.clone_from(&self.hook.file);
        self.installed.index = Some(view.index);
        self.installed.files = Files::Intact;
    }

    /// Transitions to the failed state that the host has reported.
    pub fn fail(&mut self, view: &View, phase: Phase, failure: Failure) {
        let turn = self.turn().cloned();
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

        if phase != Phase::Rejected {
            self.installed.files = Files::Unknown;
            self.installed.watch = None;
        }
    }

    /// Treats the host as holding a turn after a cluster restore, because it could have begun a
    /// change since the backup. This assumption lasts until the host reports again.
    pub(crate) fn await_confirmation(&mut self, revision: u64) {
        self.revision = revision;
        self.request = None;
        self.installed.watch = None;

        if let Some(turn) = self.attempt.state.turn_mut() {
            // Keep the turn that the host had in the backup. Forget which daemon process held the
            // turn, because the daemon could have restarted since then.
            turn.holder = None;
        } else if self.priority != Priority::Released {
            // Assume that the host has taken a turn since the backup. Do not assume this for a
            // `Released` host, because an operator has told the rollout to continue without it.
            self.attempt.state = ParticipantState::Unconfirmed {
                turn: Turn::assumed(revision),
                in_backup: Box::new(std::mem::take(&mut self.attempt.state)),
            };
        }
    }

    /// Ends the uncertainty after a cluster restore, because the host reports an unfinished change.
    /// The assumed turn becomes a real one, unless the host is still as broken as in the backup.
    pub fn confirm_unfinished(&mut self, view: &View, is_broken: bool) {
        if !self.is_unconfirmed() {
            return;
        }

        if is_broken && self.is_broken() {
            self.end_turn();
        } else {
            self.begin(view, self.turn().cloned());
        }
    }

    /// Revokes the host's turn, including a turn that is only assumed after a cluster restore.
    pub fn end_turn(&mut self) {
        if let ParticipantState::Changing { turn }
        | ParticipantState::RollingBack { turn, .. }
        | ParticipantState::Broken { turn, .. } = &mut self.attempt.state
        {
            *turn = None;
        } else if let ParticipantState::Unconfirmed { in_backup, .. } = &mut self.attempt.state {
            // The cluster was restored from a backup, so this host was only assumed to hold a turn.
            // End that turn by giving the host the state that it had in the backup.
            self.attempt.state = if **in_backup == ParticipantState::Applied {
                // `Applied` may be stale: the host could have changed its files since the backup.
                ParticipantState::Waiting
            } else {
                std::mem::take(in_backup)
            };
        }
    }

    /// Ends this host's turn and cancels its turn request, so that the rollout continues without
    /// the host. Called at an operator's command, and for a host that is gone.
    pub fn release(&mut self) {
        self.end_turn();
        self.request = None;
        self.priority = Priority::Released;
    }

    /// Lets a failed host retry if its failure was set aside, which means that the failure was not
    /// blamed on the change being rolled out.
    pub fn allow_retry(&mut self) {
        // Let a running rollback end first. An interrupted one may never be resumed.
        if self.is_changing() {
            return;
        }

        let awaits_permission = !self.retries_unasked();
        if let ParticipantState::RollingBack { failure, .. }
        | ParticipantState::Broken { failure, .. }
        | ParticipantState::RolledBack { failure } = &mut self.attempt.state
        {
            failure.may_retry = failure.set_aside.is_some();
        } else if let ParticipantState::Rejected { failure } = &mut self.attempt.state {
            failure.may_retry = awaits_permission && failure.set_aside.is_some();
        }
    }

    /// Returns whether a host that was set aside may repeat a harmless or necessary attempt without
    /// [`Self::allow_retry`]. A host that was already broken may not, because it tries a change once.
    pub fn retries_unasked(&self) -> bool {
        !self.has_failed_repair() && self.attempt.setback.is_none()
    }

    /// Suspends the turn request of a host that has stopped responding. The host keeps its place in
    /// the queue, but others may pass it until it asks again.
    pub fn suspend_request(&mut self) {
        if let Some(request) = &mut self.request {
            request.wanted = None;
        }
    }

    pub fn stop_going_first(&mut self) {
        if self.priority != Priority::Released {
            self.priority = Priority::Normal;
        }
    }

    fn enter(&mut self, state: ParticipantState, view: &View) {
        if state == ParticipantState::Applied || !self.attempt.view.has_values_of(view) {
            self.attempt.retries = 0;
        }

        let is_unfinished = matches!(
            state.phase(),
            Phase::Changing | Phase::RollingBack | Phase::Failed
        );
        if !is_unfinished {
            self.attempt.disrupted.clear();
        }

        self.attempt.state = state;
        self.attempt.view = view.clone();
    }

    /// Returns the ID of the restart that the host has yet to report.
    pub fn owed_restart(&self) -> Option<&String> {
        match &self.restart {
            Some(restart) if !restart.is_done => Some(&restart.id),
            Some(_) | None => None,
        }
    }

    /// Records the ID of the last restart that the host reports as passed.
    pub fn note_restart(&mut self, passed: Option<&String>) {
        if let Some(restart) = &mut self.restart {
            restart.is_done |= passed == Some(&restart.id);
        }
    }
}
