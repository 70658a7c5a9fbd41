//! The promises to the user. The checks see the true state of the models, the requests with their responses, and the halts
//! and outcomes that `etcdctl` shows. They call none of the rollout code.

mod allowances;
mod attempts;
mod availability;
mod blame;
mod history;
mod outcomes;
mod primary;
mod refusals;
mod spread;
mod verdicts;
mod waits;

use std::collections::BTreeSet;

use oxetcd_fleet::rollout::{
    Cause, Change, Condition, FleetRequest, Response, RolloutStep, Verdict,
};

pub(super) use self::allowances::{FINISH_LIMIT, REPORT_LAG};
use self::attempts::Attempts;
use self::history::{Grant, HostHistory, InstanceHistory, Period};
pub(super) use self::outcomes::ChangeHistories;
use super::cluster::{Message, Sender};
use super::config::Config;
use super::{Millis, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promise {
    /// No turn and no reboot stops the last working instance of a redundant service. Nor does a drain, unless it is forced.
    KeepsLastInstance,
    /// No turn and no reboot takes a service below its `min-healthy`.
    KeepsMinimum,
    /// No instance gets traffic when a turn or a reboot stops it, or before `verify` has passed.
    LosesNoRequest,
    /// A good change passes on a host whose services have no fault.
    PassesGoodChange,
    /// A change that kills its service during the turn does not pass.
    FailsDeadService,
    /// A fault that began before a turn, or that hosts without the change share, halts no good change.
    BlamesOnlyBadChanges,
    /// A value that has failed on a healthy host is granted to no other host.
    RespectsHalt,
    /// An untried change runs on one healthy host at a time.
    TriesOnOneHost,
    /// No more than `at-once` hosts change at a time.
    RespectsAtOnce,
    /// Only one host at a time runs `before-start`.
    RunsOneBeforeStart,
    /// A healthy primary begins no change that a healthy replica still needs.
    ChangesPrimaryLast,
    /// No healthy host has its turn beside that of the primary.
    ChangesPrimaryAlone,
    /// After a postponed turn, a host stays in service for at least as long as that turn has lasted.
    PausesAfterPostponement,
    /// With a pace, the turn of a host that was down makes no other host wait.
    WaitsForNoRepair,
    /// With a pace, a host that stays down restarts its service once for a change.
    TriesOnce,
    /// If hosts wait for each other, the status names a way out.
    ReportsDeadlock,
    /// While a change has killed the service of an updated host, no healthy host begins it.
    StopsAfterLateFailure,
    /// All changes and reboots finish once the faults stop, and one faulty host blocks no other.
    Finishes,
    /// When a change succeeds, all hooks have passed with it, and it has killed no service.
    SucceedsTruly,
    /// A job reports a change as in force only on hosts that run it, and as failed only if a working host lacks it or is harmed.
    JudgesTruly,
    /// A good change is undone only if a hook has failed with it, and with nothing else that was untried.
    UndoesOnlySuspects,
    /// In a healthy fleet, a lone bad change is undone exactly once, and a good one succeeds.
    UndoesLoneBadChange,
    /// The reason for which an undo is refused is true.
    RefusesUndoTruly,
    /// No edit of a hook's key interrupts the rollback of a failed change.
    FinishesRollback,
    /// An outcome is final.
    KeepsOutcome,
    /// Every change gets an outcome once the faults stop.
    DecidesOutcome,
    /// A paused rollout spreads no new value.
    RespectsPause,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) promise: Promise,
    pub(super) detail: String,
}

/// The memory of the checks.
#[derive(Default)]
pub(super) struct Judge {
    pub(super) violation: Option<Violation>,
    pub(super) changes: ChangeHistories,
    instances: Vec<InstanceHistory>,
    hosts: Vec<HostHistory>,
    /// The last turn of each hook.
    grants: Vec<Grant>,
    /// The attempts of each hook with `rollout`.
    attempts: Vec<Attempts>,
    /// The attempts of each host's hook without `rollout`.
    plain_attempts: Vec<Attempts>,
    deployments: Vec<DeploymentHistory>,
    /// The last time at which the balancer could not reload.
    balancer_failed_at: Millis,
    /// The last failure of the shared dependency.
    dependency_fault: Period,
    /// The time of the last restore.
    records_lost_at: Millis,
    /// The last time at which no hosts waited for each other.
    acyclic_at: Millis,
}

#[derive(Clone, Default)]
struct DeploymentHistory {
    /// The files that have passed on some host.
    passed: BTreeSet<Config>,
    /// The hook on which the present value has failed, if that must halt the value.
    failed_on: Option<usize>,
    /// The host and the value of the halt that the status shows.
    shown_halt: Option<(String, String)>,
    /// The last period in which all hosts ran the present files, and were healthy.
    settled: Period,
    /// The index of the keys in that period.
    index: u64,
    resumed_at: Millis,
    is_paused: bool,
}

impl Judge {
    pub(super) fn new(world: &World) -> Self {
        Self {
            instances: vec![InstanceHistory::default(); world.instances.len()],
            hosts: vec![HostHistory::default(); world.hosts.len()],
            grants: vec![Grant::default(); world.hooks.len()],
            attempts: world
                .hooks
                .iter()
                .map(|hook| Attempts::new(hook.good))
                .collect(),
            plain_attempts: vec![Attempts::default(); world.hosts.len()],
            deployments: vec![DeploymentHistory::default(); world.deployments.len()],

            ..Self::default()
        }
    }

    pub(super) fn lift_halt(&mut self, deployment: usize) {
        self.deployments[deployment].failed_on = None;
    }
}

impl World {
    /// Judges a committed decision.
    pub(super) fn check_response(&mut self, message: &Message, response: &Response) {
        if response.verdict != Verdict::Accepted {
            self.count_wait(response);
            if let Sender::Hook { hook, .. } = message.sender {
                self.check_wait(hook, response);
            }
            return;
        }

        match &message.request {
            FleetRequest::Change(change) => self.check_change(change, message.sender),
            FleetRequest::Pause {
                group, is_paused, ..
            } => self.note_pause(group, *is_paused),
            FleetRequest::Restart(_) => {}
            FleetRequest::ForcedDrain { host, .. } => self.note_drain(self.find_host(host)),
            FleetRequest::Override { host, group } => {
                self.note_override(self.find_host(host), group.as_ref())
            }
        }
    }

    fn check_change(&mut self, change: &Change, sender: Sender) {
        match (change, sender) {
            (Change::Step { request, .. }, Sender::Hook { hook, wanted, .. }) => {
                match &request.step {
                    // A running turn only confirms its grant.
                    RolloutStep::Ask { .. } if self.hooks[hook].turn.is_some() => {}
                    // Such a confirmation may arrive after the turn has passed, and then begins nothing.
                    RolloutStep::Ask {
                        condition: Condition::Unfinished,
                        ..
                    } if self.hooks[hook].good == Some(wanted)
                        && !self.hooks[hook].is_command_pending =>
                    {
                        self.count("late confirmation of a passed turn");
                    }
                    RolloutStep::Ask { .. } => {
                        self.note_turn_grant(hook, wanted);
                        self.check_grant(hook);
                        self.check_pause(hook);
                        self.check_primary(hook);
                    }
                    RolloutStep::Failed { view, .. } => self.note_failure(hook, view),
                    RolloutStep::Applied { .. }
                    | RolloutStep::Unable { .. }
                    | RolloutStep::Leave => {}
                }
            }

            (
                Change::Drain {
                    host,
                    cause: Cause::Operator,
                    reason: Some(_),
                    ..
                },
                _,
            ) => {
                self.check_drain(self.find_host(host));
                self.note_drain(self.find_host(host));
            }

            (
                Change::Release { host, .. }
                | Change::ReleaseHost { host, .. }
                | Change::Forget(host),
                _,
            ) => {
                let (host, is_forgotten) =
                    (self.find_host(host), matches!(change, Change::Forget(_)));
                if is_forgotten {
                    self.note_lost_turns(host);
                }
                self.note_release(host, is_forgotten);
            }
            (Change::Resume { group, .. }, _) => self.note_resume(group),
            _ => {}
        }
    }

    fn count_wait(&mut self, response: &Response) {
        self.count(
            match response
                .blocker
                .as_ref()
                .map(|blocker| blocker.kind.as_str())
            {
                Some("halted") => "wait: halt",
                Some("last-instance") => "wait: last instance",
                Some("min-healthy") => "wait: minimum",
                Some("paused") => "wait: pause",
                Some("before-start") => "wait: before-start",
                Some("primary-last") => "wait: primary goes last",
                Some("primary-alone") => "wait: primary goes alone",
                Some("canary") => "wait: canary",
                Some("lost-service") => "wait: lost service",
                Some("failing-follower") => "wait: failing follower",
                Some("set-aside") => "wait: set aside",
                Some("new-leader") => "wait: new leader",
                Some(_) | None => return,
            },
        );
    }

    fn find_host(&self, name: &str) -> usize {
        self.hosts
            .iter()
            .position(|host| host.name == name)
            .expect("a simulated host")
    }

    /// Records the first violation of the run.
    fn fail(&mut self, promise: Promise, detail: String) {
        self.judge
            .violation
            .get_or_insert(Violation { promise, detail });
    }
}
