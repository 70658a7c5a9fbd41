//! The facts from which a [`Deployer`](super::Deployer) decides.

use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::{FailureCause, UntriedSteps};

use super::Stop;
use crate::host::Options;
use crate::host::contact::ContactPath;
use crate::host::evidence::{Definition, Durations};

/// The settings of one version of a hook.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    pub options: Options,
    pub definition: Definition,
    pub is_from_key: bool,
    /// Whether the hook keeps its services unannounced until `verify` has passed.
    pub withholds: bool,
    /// Whether the hook takes turns, and lists at least one service in `services`.
    pub names_services: bool,
    pub healthy_for: Option<Duration>,
    /// The hold of the first host, in place of `healthy_for`.
    pub canary_healthy_for: Option<Duration>,
    /// Whether even a first run with proven keys needs a turn, because the hook has run with another
    /// key, or has a `before-start`.
    pub needs_first_turn: bool,
    /// Whether a change of the cluster's keys has brought this version, and so to all hosts together.
    pub is_from_change: bool,
    /// Whether the hook has a `prepare` that has not passed on this host.
    pub must_prepare: bool,
    /// Whether a first run is a change like any other: it takes a turn until its keys have passed on all
    /// hosts, and its rollback removes the new files. A site decides that by its units instead.
    pub guards_first_run: bool,
    /// Whether the hook has `reload` or `restart`.
    pub names_units: bool,
    /// Whether the hook has `restart`, and systemd can show a late crash of those units.
    pub watches_restarts: bool,
}

/// The state of the host. The caller gathers it anew for each decision.
#[derive(Clone, Copy, Debug, Default)]
pub struct HostFacts {
    /// Whether files were replaced and the command has not succeeded since.
    pub is_command_pending: bool,
    pub has_never_passed: bool,
    /// Whether a site's new service has found its unit stopped, or not passing the health check.
    pub has_found_no_health: bool,
    /// Whether the hook has a `prepare` that has not passed on this host.
    pub must_prepare: bool,
    /// Whether any service must be announced again after the pending change.
    pub has_services: bool,
    /// Whether a rollback runs the commands of an earlier version of the hook.
    pub has_previous_version: bool,
    /// Whether another hook has locked the output files.
    pub lacks_claims: bool,
    pub has_missing_file: bool,
    /// Whether the output files are untouched since the command last passed.
    pub has_intact_files: bool,
    /// Whether the hook cannot read its keys.
    pub has_outage: bool,
    /// Whether the latest files were rendered before the last outage.
    pub is_stale: bool,
    /// Whether the hook's key has a newer definition that this host cannot use.
    pub is_suspended: bool,
    /// Whether the files are those of the last good values, because the latest ones must wait.
    pub has_fallen_back: bool,
    /// Whether the hook must restart to drop the safeguards of its previous version.
    pub has_finished_transition: bool,
    pub stop: Option<Stop>,
}

/// The result of comparing the files on disk with the newly rendered files.
#[derive(Clone, Copy, Debug, Default)]
pub struct Comparison {
    /// Whether the files on disk match the newly rendered files, and the hook's command has
    /// succeeded with them.
    pub is_current: bool,
    /// Whether the hook has never succeeded on this host, and none of its output files exists.
    pub is_new: bool,
    /// Whether there is anything to roll back to: a previous version of the hook, or last good
    /// files that differ from the newly rendered files.
    pub can_roll_back: bool,
    /// Whether a rollback would remove all output files, because none existed in the last good
    /// state.
    pub can_remove: bool,
    pub update: Update,
    /// Whether the last turn has itself removed or hidden a path, as another one would again.
    pub is_turn_futile: bool,
}

/// The effect that a turn would have on the units of a site's service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Update {
    /// The units get files or settings that have not passed here. Any other hook always has this value.
    #[default]
    Change,
    /// Nothing is new, but an operator has requested a restart.
    Restart,
    /// Nothing is new, but another program has changed the files.
    Drift,
    /// The files are in place, so at most the checks or the announcer are new.
    Checks,
}

/// The signs that the hook's service is running.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServiceProbe {
    /// The result of one run of `verify`, or `None` if the hook has none or it timed out.
    pub passes: Option<bool>,
    /// Whether an affected service is announced. This is irrelevant if `verify` passes.
    pub is_announced: bool,
    /// Whether a first run could disturb a unit that runs, whatever its health.
    pub may_disturb: bool,
}

/// The results of a trial's steps. Each [`Step`](super::Step) names the fields that it sets.
#[derive(Clone, Copy, Debug, Default)]
pub struct Findings {
    /// The result of one run of `verify`, or `None` if it timed out.
    pub passes: Option<bool>,
    /// The number of times in a row that systemd has restarted a unit before the change.
    pub restarts: u32,
    /// Whether the service passes the check of its announcer, but already fails that of a new change.
    pub has_hidden_fault: bool,
    /// Whether the last good files are in place, and the service works.
    pub has_recovered: bool,
    pub untried: UntriedSteps,
    /// Whether the content of a file changes, or a key of a hook without templates.
    pub has_changes: bool,
    /// Whether the hook was stopped after the command of this very change had succeeded.
    pub was_interrupted: bool,
    /// Whether no template's `check` was skipped because its file is unchanged.
    pub has_checked_all: bool,
    /// Whether the command has succeeded, even if a later part of the turn has failed.
    pub is_after_command: bool,
    pub durations: Option<Durations>,
    /// The time at which the hold began, if it has.
    pub holding_since: Option<Instant>,
    /// Whether a unit in `reload` or `restart` has not survived the failure.
    pub has_lost_unit: bool,
    /// The path whose loss has ended a change.
    pub lost_contact: Option<ContactPath>,
    /// Whether that path was open right after the command of a rollback.
    pub has_regained_contact: bool,
}

/// The reason why a trial has ended early.
#[derive(Clone, Debug)]
pub struct Fault {
    pub kind: FaultKind,
    pub cause: FailureCause,
    pub(crate) reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// A template, a check, the command or the service has failed.
    Failure,
    /// The disk is full, or the state file cannot be written.
    Disk,
    /// The keys that the hook can read may be incomplete.
    MissingKeys,
    Postponed,
    /// The change is no longer wanted, and has replaced no file.
    Cancelled,
    Superseded,
}

impl Fault {
    pub fn new(kind: FaultKind, reason: &str) -> Self {
        Self {
            kind,
            cause: FailureCause::default(),
            reason: reason.to_owned(),
        }
    }
}

impl Settings {
    /// Returns whether the hook has `verify`, rolls back or takes turns.
    pub(super) fn is_guarded(&self) -> bool {
        self.definition.has_verify || self.definition.rolls_back || self.has_rollout()
    }

    pub(super) fn has_rollout(&self) -> bool {
        self.options.at_once.is_some()
    }
}
