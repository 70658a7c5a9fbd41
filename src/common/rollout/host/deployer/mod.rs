//! Decides what a state hook does on its host. The hook service and the simulation both gather
//! the facts, ask [`Deployer::next`] for a task, carry it out, and report the result.
//!
//! The deployer owns the [`Machine`], which takes turns and remembers failures, and adds the rest:
//!
//! - `order` makes a change wait for the hooks in `after`.
//! - `trial` orders the steps of a change or a rollback.
//! - `baseline` records the state of the services before a change.
//! - `refresh` puts changed expiring keys in force without a turn.
//! - `repair` restores files without a turn.
//! - `drift` keeps drift from restarting a service's only healthy instance.
//! - `first_run` decides whether a first install needs a turn, and which keys it gets.
//! - `cutoff` decides whether a change is to blame for a loss of contact with the cluster.
//! - `reports` derives what the cluster is told.
//! - `succession` ends a version of the hook.

mod baseline;
mod cutoff;
mod drift;
mod first_run;
mod inputs;
mod order;
mod refresh;
mod repair;
mod reports;
mod succession;
#[cfg(test)]
mod tests;
mod trial;

use std::fmt::Display;
use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::{
    HookFacts, QueueStatus, Request, Response, RolloutStep, Verdict, View,
};

use self::cutoff::Cutoff;
use self::drift::DriftRepair;
pub use self::drift::RepairResult;
use self::first_run::FirstRun;
pub use self::inputs::{Comparison, Fault, FaultKind, HostFacts, ServiceProbe, Settings, Update};
use self::order::OrderGate;
pub use self::order::{OrderError, QueryNeed};
use self::refresh::Refresh;
use self::repair::Repair;
pub use self::reports::end_attempt;
pub use self::succession::{Stop, Succession};
use self::trial::TrialHistory;
pub use self::trial::{Step, Trial, TrialKind};
use super::contact::ContactCheck;
use super::evidence::HookEvidence;
use super::{Action, Machine, Progress, Status, Target};

/// The polling interval while a hook waits for its files to be rendered again after an outage.
const STALE_PAUSE: Duration = Duration::from_millis(500);

/// The interval of checks whether to abandon a change that a restart interrupted. The change is
/// abandoned if the hook's definition in the cluster has become unusable.
const STRANDED_PAUSE: Duration = Duration::from_secs(1);

/// The next thing that the caller must do.
#[derive(Debug)]
pub enum Task {
    /// Persist this progress, then call [`Deployer::saved`].
    Save(Progress),
    /// Send this request, then call [`Deployer::responded`], even if the request fails.
    Send(Box<Request>),
    /// Describe the rendered files in a query, and call [`Deployer::complete_query`]. Send the query
    /// if necessary, then call [`Deployer::cleared`].
    AskOrder,
    /// Carry out the steps that [`Deployer::advance`] returns, then call [`Deployer::finish`].
    Run(Box<Trial>),
    /// Find out whether the service is running, then call [`Deployer::probed`].
    ProbeService,
    /// Test new connections with the cluster after a pause, then call [`Deployer::surveyed`].
    SurveyContact,
    /// Compare the files on disk with the last good files, then call [`Deployer::compared`].
    CompareFiles,
    /// Restore the last good files, then call [`Deployer::restored`].
    RestoreFiles,
    /// Write the rendered files if they are those that last passed, then call [`Deployer::restored`].
    RewriteFiles,
    /// Restore the drifted files without restarting a unit, and probe the service. Then call
    /// [`Deployer::repaired`] and [`Deployer::observe`].
    RepairInPlace {
        may_reload: bool,
    },
    /// Sleep until the given time, if any, or until a fact changes.
    Wait(Option<Instant>),
    Exit,
}

/// The state machine of one version of a state hook on one host.
#[derive(Debug)]
pub struct Deployer {
    machine: Machine,
    settings: Settings,
    evidence: HookEvidence,
    /// The latest version of the keys, and how its files compare with those on disk.
    rendering: Option<(View, Comparison)>,
    /// Whether the cluster was replaced by one that lacks the hook's keys.
    is_held: bool,
    /// The digest of the hook's settings and template files.
    sources: String,
    /// Whether the hook file on disk differs from the running version.
    is_file_outdated: bool,
    order: OrderGate,
    first_run: FirstRun,
    refresh: Refresh,
    repair: Repair,
    cutoff: Option<Cutoff>,
    /// The check of contact for a change from before this start, until the next trial begins.
    interrupted_check: Option<ContactCheck>,
    drift: DriftRepair,
    history: TrialHistory,
    /// The ID of the restart that a hook without turns was ordered to do.
    ordered_restart: Option<String>,
}

impl Deployer {
    /// Starts a hook with the content of its state file. Nothing else survives a restart.
    pub fn new(
        settings: Settings,
        progress: Progress,
        evidence: HookEvidence,
        facts: &HostFacts,
    ) -> Self {
        Self {
            machine: Machine::new(settings.options, progress),
            settings,
            evidence,
            rendering: None,
            is_held: false,
            sources: String::new(),
            is_file_outdated: false,
            order: OrderGate::default(),
            first_run: FirstRun::default(),
            refresh: Refresh::default(),
            repair: Repair::new(facts),
            cutoff: None,
            interrupted_check: None,
            drift: DriftRepair::default(),
            history: TrialHistory::default(),
            ordered_restart: None,
        }
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// Returns the settings that have passed. The caller persists them whenever they change.
    pub fn evidence(&self) -> &HookEvidence {
        &self.evidence
    }

    /// Sets the hook details that are sent with each request. Call this before [`Self::observe`].
    pub fn describe(&mut self, hook: HookFacts, is_file_outdated: bool, now: Instant) {
        if self.is_file_outdated != is_file_outdated {
            self.machine.repeat(now);
        }

        self.is_file_outdated = is_file_outdated;
        self.sources.clone_from(&hook.file);
        self.machine.describe(hook, now);
    }

    /// Sets the version of the keys that the host should apply. Do not call this during a task.
    pub fn observe(&mut self, view: View, comparison: Comparison) {
        if comparison.is_current {
            self.history.cancellations = 0;
        }

        self.is_held = false;
        self.rendering = Some((view, comparison));
        self.repair.is_unchecked = true;
        self.update_target();
    }

    /// Takes over a change that has installed the files of `view`, but has saved no progress because
    /// the hook had no guard then. Call this before [`Self::observe`].
    pub fn inherit(&mut self, view: View) {
        self.machine.inherit(view);
    }

    /// Stops applying keys, because the cluster was replaced by one that lacks them.
    pub fn hold(&mut self) {
        self.is_held = true;
        self.rendering = None;
        self.repair.is_unchecked = true;
        self.observe_expiring(None);
        self.machine.hold();
    }

    /// Returns the caller's next task.
    pub fn next(&mut self, facts: &HostFacts, now: Instant) -> Task {
        if self.needs_clearance(facts, now) {
            return Task::AskOrder;
        }

        self.end_cutoff_at_stop(facts);
        if facts.has_outage || self.is_held {
            self.machine.undo_interrupted();
        }
        let is_stranded = self.has_interrupted_version() && facts.is_suspended;
        if facts.stop == Some(Stop::Retire) || is_stranded {
            self.machine.abandon();
        }

        self.drift.observe(self.has_drift(), now);
        if facts.stop.is_none()
            && let Some(task) = self.find_blocked_repair()
        {
            return task;
        }
        if let Some(task) = self.find_repair(facts) {
            return task;
        }

        // Take turns with the machine, or frequent expiring keys would keep a change from being applied.
        let mut wake = None;
        let is_refresh_due = self.is_refresh_due(facts, now, &mut wake);
        if is_refresh_due && !self.refresh.has_just_run {
            return self.begin_refresh();
        }

        if self.machine.is_current() && !self.is_held {
            self.evidence
                .note_sources(&self.settings.definition, &self.sources);
        }

        let task = self.follow_machine(facts, now, wake);
        if matches!(task, Task::Wait(_) | Task::Run(_)) {
            self.refresh.has_just_run = false;
        }
        if is_refresh_due && matches!(task, Task::Wait(_)) && self.machine.is_between_changes() {
            return self.begin_refresh();
        }
        task
    }

    /// Records the result of [`Task::Save`].
    pub fn saved(&mut self, result: Result<(), impl Display>, now: Instant) {
        self.machine.saved(result, now);
    }

    /// Records the result of [`Task::Send`].
    pub fn responded(&mut self, response: Result<Response, impl Display>, now: Instant) {
        let is_decided =
            (response.as_ref()).is_ok_and(|response| response.verdict != Verdict::Outdated);
        if is_decided && self.machine.is_reporting() {
            self.order.note_report();
        }

        let has_news = self.machine.has_never_passed()
            && (response.as_ref()).is_ok_and(|response| self.first_run.learn(response));

        let owed = self.find_owed_restart();
        self.machine.responded(response, now);
        self.drift.forget_result();
        self.follow_restart(owed.as_ref());
        if has_news {
            self.update_target();
        }
    }

    /// Records that the cluster was reached, but has refused a request.
    pub fn refused(&mut self) {
        self.machine.doubt_report();
    }

    /// Records the result of watching the rollout queue, which is `None` if the watch has failed.
    pub fn hear(&mut self, queue_status: Option<QueueStatus>, now: Instant) {
        let owed = self.find_owed_restart();
        match queue_status {
            Some(queue_status) => self.machine.hear(queue_status, now),
            None => self.machine.repeat(now),
        }
        self.follow_restart(owed.as_ref());
    }

    /// Fails the change without a turn. Call this only if [`Machine::can_reject`] allows it.
    pub fn reject(&mut self, fault: Fault, now: Instant) {
        self.machine.reject(fault.reason, now);
        self.machine.set_cause(fault.cause);
        self.history.fault = Some(fault.kind);
    }

    /// Handles an operator's request to retry now.
    pub fn retry(&mut self) {
        self.machine.retry();
        self.refresh.retry_now();
    }

    /// Makes a hook without turns run its command again, even if it is waiting for a retry.
    pub fn order_restart(&mut self, id: String) {
        self.ordered_restart = Some(id);
        if !self.machine.is_current() {
            self.machine.retry();
        }
        self.update_target();
    }

    /// Forgets the ordered restart once it has been tried. A failure is then handled like that of a change.
    pub fn end_ordered_restart(&mut self) {
        self.ordered_restart = None;
    }

    /// Records the result of [`Task::ProbeService`].
    pub fn probed(&mut self, probe: ServiceProbe, now: Instant) {
        if self.repair.awaits_probe() {
            self.repair.probed(probe, self.machine.is_drained());
        } else {
            self.first_run.probed(probe, &self.settings, now);
            self.update_target();
        }
    }

    fn follow_machine(&mut self, facts: &HostFacts, now: Instant, wake: Option<Instant>) -> Task {
        let deferral = self.choose_deferral(facts);
        self.machine.defer(deferral, facts.is_command_pending);

        let action = self.machine.next(now);
        let is_ending = self.is_ending(&action, facts);

        match action {
            // Without `rollout`, the machine begins a change by itself. Exit instead of saving that
            // change, because a retiring hook would abandon it and begin it again forever.
            Action::Save(Progress::Changing(_))
                if is_ending && facts.stop == Some(Stop::Retire) =>
            {
                self.machine.abandon();
                Task::Exit
            }

            // A hook that is ending starts no new work, but still saves and reports its progress.
            Action::Save(progress) => Task::Save(progress),
            Action::Send(request) if !matches!(request.step, RolloutStep::Ask { .. }) => {
                Task::Send(self.complete_request(request, facts))
            }
            _ if is_ending => Task::Exit,

            Action::Send(_) if facts.has_outage && self.needs_survey(facts) => Task::SurveyContact,

            // Ask for no turn with keys from before an outage. The cluster might have been restored
            // from a backup, which can erase the halt that was keeping those keys from being applied.
            Action::Send(_) if facts.has_outage || facts.is_stale => {
                Task::Wait(Some(now + STALE_PAUSE))
            }
            Action::Send(_) if self.first_run.needs_probe(facts, now) => Task::ProbeService,
            Action::Send(request) => Task::Send(self.complete_request(request, facts)),

            Action::Apply => self.begin_turn(),
            Action::RollBack => self.begin_trial(TrialKind::Rollback),
            Action::Wait(_) if self.needs_survey(facts) => Task::SurveyContact,
            Action::Wait(until) => {
                let recheck = self.has_interrupted_version().then(|| now + STRANDED_PAUSE);
                let ends = [until, wake, recheck, self.find_poll()];
                Task::Wait(ends.into_iter().flatten().min())
            }
        }
    }

    /// Returns whether the hook should exit instead of starting `action`.
    fn is_ending(&self, action: &Action, facts: &HostFacts) -> bool {
        match facts.stop {
            Some(Stop::Interrupt) => true,
            Some(Stop::Retire) => !self.machine.owes_rollback(),
            None => {
                facts.has_finished_transition
                    && matches!(action, Action::Wait(_))
                    && self.machine.status() == Status::UpToDate
            }
        }
    }

    /// Returns whether a hook from a key was restarted in the middle of a change, and has not
    /// rendered its files since.
    fn has_interrupted_version(&self) -> bool {
        self.settings.is_from_key
            && self.rendering.is_none()
            && !self.is_held
            && self.machine.owes_rollback()
    }

    /// Returns the ID of the `etcdctl restart` for which the command has yet to pass.
    fn find_owed_restart(&self) -> Option<String> {
        let requested = match self.machine.queue_status() {
            Some(queue_status) => &queue_status.restart,
            None => &self.ordered_restart,
        };
        if *requested == self.evidence.restarted {
            return None;
        }
        requested.clone()
    }

    /// Updates the target if the host owes another restart than `before`.
    fn follow_restart(&mut self, before: Option<&String>) {
        if self.find_owed_restart().as_ref() != before {
            self.update_target();
        }
    }

    fn update_target(&mut self) {
        let Some((view, files)) = &self.rendering else {
            return;
        };

        let owes_command = self.repair.owes_command || self.find_owed_restart().is_some();
        let is_guarded_first_run =
            self.settings.guards_first_run && self.machine.has_never_passed();
        let keeps_first_files = self.first_run.keeps_files();
        let may_remove =
            is_guarded_first_run && !keeps_first_files || self.first_run.is_service_live();

        // Report no newer index as applied while its expiring keys are not in force.
        let mut view = view.clone();
        if self.refresh.is_owed() && files.is_current {
            view.index = self.machine.find_target_index().unwrap_or(view.index);
        }

        self.machine.observe(Target {
            is_current: files.is_current && !owes_command,
            is_new: files.is_new && self.first_run.skips_turn(&view, &self.settings),
            can_roll_back: files.can_roll_back || files.can_remove && may_remove,
            keeps_first_files,
            view,
        });
    }
}
