//! Orders the steps of a *trial*, which is one attempt to make the service run a set of files.
//!
//! Each kind of trial has a fixed list of steps, and skips those that it does not need. The steps
//! `Withdraw` and `Activate` are the two halves of a [`TurnMachine`].

use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::{Request, Response, TurnTerms, UntriedSteps, Verdict, View};

use super::inputs::Findings;
use super::{Deployer, Fault, FaultKind, HostFacts, Task, Update};
use crate::host::TrialOutcome;
use crate::host::contact::ContactPath;
use crate::host::turn::TurnMachine;

/// The hold of the canary and of a repair, unless the hook sets `healthy-for` or `canary-healthy-for`.
const DEFAULT_HOLD: Duration = Duration::from_secs(10);

/// The shortest hold after a restart of a site's units, unless the service sets `healthy-for`. systemd
/// calls a unit with `Type=simple` active before its program has read its files, so
/// a single check is no evidence.
const SHORTEST_HOLD: Duration = Duration::from_secs(1);

/// The number of changes in a row that a host drops for newer keys. Without a limit, it would install
/// nothing while the keys keep changing.
const CANCELLATIONS_MAX: u8 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TrialKind {
    /// Applies the rendered files.
    #[default]
    Change,
    /// Tests edited checks against the files in place. A change becomes this if it needs no command.
    Checks,
    /// Puts the present expiring keys into the files that last passed, without a turn.
    Refresh,
    /// Returns to the last good files after a failed change.
    Rollback,
    /// Restores lost files and runs the command, without a turn.
    Recreate,
    /// Runs the command for a service that is down, without a turn.
    Restart,
}

/// One thing that the caller does in a trial. It records the named results in [`Trial::findings`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Record which of the affected services are announced, because they must return. Also record
    /// which connections with the cluster work. Sets `restarts` and `has_hidden_fault`.
    NoteServices,
    /// Run `verify` once with the old files. Sets `passes`.
    ProbeBefore,
    /// Run the hook's `prepare`, unless it has already succeeded.
    Prepare,
    /// Write the new files beside the old ones, and run the templates' checks. Sets `untried`,
    /// `has_changes`, `was_interrupted` and `has_checked_all`.
    Stage,
    /// Save the files that a rollback would restore.
    KeepGoodFiles,
    /// Run the hook's `check` on the new files.
    Check,
    /// Run the hook's `check` on the files that are in place.
    CheckInPlace,
    /// Run `verify` once with the files of an interrupted change. Sets `passes`.
    ProbeInterrupted,
    /// Begin a turn, and drive it until the files may be replaced. If the turn restarts a site's
    /// units, first call [`Deployer::hold_after_restart`].
    Withdraw,
    /// Put the new files in place. This is the commit point: until then, the caller ends a change
    /// that is no longer wanted with [`FaultKind::Cancelled`], if [`Deployer::can_cancel`] allows it.
    Replace,
    /// Drive the turn to its end. Sets `is_after_command`, `durations`, `lost_contact` and
    /// `has_regained_contact`.
    Activate,
    /// Record the new files as the last good files.
    Commit,
    /// Record that the command has to run.
    MarkPending,
    /// Look at the files and the service. Sets `has_recovered`.
    ProbeRecovery,
    /// Select the files to restore, as [`Terms::prefers_proven`] says.
    ChooseFiles,
    /// Put the last good files in place.
    Restore,
    /// Record that the restored files have passed.
    CommitRollback,
}

#[derive(Debug, Default)]
pub struct Trial {
    pub kind: TrialKind,
    pub terms: Terms,
    pub findings: Findings,
    /// Whether the trial has run or tested anything, instead of finding nothing to do.
    pub has_acted: bool,
    running: Option<Step>,
    remaining: &'static [Step],
}

/// The decisions with which the caller carries out the steps.
#[derive(Debug, Default)]
pub struct Terms {
    /// The terms on which the cluster granted the turn.
    pub granted: TurnTerms,
    /// The digest of the key values that last succeeded on all hosts of the rollout.
    pub proven: Option<String>,
    /// The request that asks the cluster whether this host still holds its turn.
    pub confirmation: Option<Request>,
    /// Whether the change is postponed if the announced services cannot be listed.
    pub must_withdraw: bool,
    /// Whether the command must not overlap with those of the host's other rollouts.
    pub is_exclusive: bool,
    /// Whether newer files end the wait for the service.
    pub can_be_superseded: bool,
    /// Whether the command runs even if no file changes.
    pub is_forced: bool,
    /// The ID of the `etcdctl restart` that this trial carries out.
    pub restart: Option<String>,
    pub update: Update,
    /// Whether the turn skips the withdrawal and the command.
    pub is_resumed: bool,
    /// Whether `verify` is skipped, because it is known to fail even with the last good files.
    pub skips_verify: bool,
    /// Whether to restore the files that last succeeded on all hosts, if this host has kept them.
    pub prefers_proven: bool,
    /// The path whose loss is the reason for this rollback.
    pub lost_contact: Option<ContactPath>,
    /// The time for which `verify` must keep passing.
    pub hold: Duration,
    /// Whether the interrupted attempts at this change have used up the time limit of `verify`.
    pub is_overdue: bool,
}

/// The reason why a host that was granted a turn may no longer disrupt its services.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RenewalError {
    #[error("the turn has ended")]
    Ended,
    #[error("{0}")]
    Blocked(String),
    #[error("no other instance can take the traffic of /{0} any more")]
    NoSubstitute(String),
}

/// The results of the earlier trials since the hook started.
#[derive(Debug, Default)]
pub(super) struct TrialHistory {
    /// The fault of the last change that failed.
    pub(super) fault: Option<FaultKind>,
    /// The number of changes that were cancelled since the host last replaced files or was up to date.
    pub(super) cancellations: u8,
    /// Whether the last rollback failed after its command had succeeded.
    has_run_rollback: bool,
    /// Whether the last rollback failed with the files that had succeeded on all hosts.
    has_tried_proven: bool,
    /// The last keys whose turn has lost contact with the cluster without being blamed.
    pub(super) excused: Option<View>,
    pub(super) interruptions: Option<Interruptions>,
}

/// The attempts at one change that newer keys have ended early.
#[derive(Debug)]
pub(super) struct Interruptions {
    pub(super) view: View,
    /// The time since which every attempt has ended before `verify` had passed.
    pub(super) failing_since: Option<Instant>,
    /// The time at which the first hold began.
    pub(super) holding_since: Option<Instant>,
    pub(super) ended_at: Instant,
}

impl TrialKind {
    /// Returns whether the trial uses the last good files, and the settings of a rollback.
    pub fn is_return(self) -> bool {
        !matches!(self, Self::Change | Self::Checks | Self::Refresh)
    }

    fn list_steps(self) -> &'static [Step] {
        match self {
            // All checks precede the withdrawal, so that invalid files cause no downtime.
            Self::Change => &[
                Step::NoteServices,
                Step::ProbeBefore,
                Step::Prepare,
                Step::Stage,
                Step::KeepGoodFiles,
                Step::Check,
                Step::ProbeInterrupted,
                Step::Withdraw,
                Step::Replace,
                Step::Activate,
                Step::Commit,
            ],
            Self::Checks => &[
                Step::CheckInPlace,
                Step::Withdraw,
                Step::Activate,
                Step::Replace,
                Step::Commit,
            ],
            Self::Refresh => &[
                Step::Stage,
                Step::Check,
                Step::Withdraw,
                Step::Replace,
                Step::Activate,
                Step::Commit,
            ],
            Self::Rollback | Self::Recreate => &[
                Step::MarkPending,
                Step::ProbeRecovery,
                Step::Withdraw,
                Step::ChooseFiles,
                Step::Restore,
                Step::Activate,
                Step::CommitRollback,
            ],
            Self::Restart => &[Step::Withdraw, Step::Activate],
        }
    }
}

impl Terms {
    /// Takes over the cluster's response to [`Self::confirmation`].
    pub fn renew(&mut self, response: Response) -> Result<(), RenewalError> {
        match (response.verdict, response.blocker) {
            (Verdict::Accepted, _) => {}
            (Verdict::Outdated, _) => return Err(RenewalError::Ended),
            (Verdict::Wait(_), Some(blocker)) => return Err(RenewalError::Blocked(blocker.reason)),
            (Verdict::Wait(obstacle), None) => {
                return Err(RenewalError::Blocked(obstacle.to_string()));
            }
        }

        let granted = response
            .queue_status
            .and_then(|status| status.terms)
            .unwrap_or_default();
        let mut earlier = self.granted.replaceable.iter();
        if let Some(key) = earlier.find(|key| !granted.replaceable.contains(key))
            && !granted.is_overridden
        {
            return Err(RenewalError::NoSubstitute(key.clone()));
        }

        self.granted = granted;
        if let Some(confirmation) = &mut self.confirmation {
            confirmation.seen = response.revision;
        }
        Ok(())
    }
}

impl Trial {
    /// Returns whether the hook's next start may skip the command, if a stop interrupts `turn` now.
    pub fn can_resume(&self, turn: &TurnMachine) -> bool {
        self.kind == TrialKind::Change && self.findings.is_after_command && turn.has_return()
    }
}

impl Deployer {
    /// Records that the running step of `trial` has succeeded, and returns the next step, if any.
    pub fn advance(&mut self, trial: &mut Trial, facts: &HostFacts) -> Option<Step> {
        if let Some(step) = trial.running.take() {
            self.complete_step(step, trial, facts);
        } else if trial.kind == TrialKind::Rollback && self.was_never_healthy(facts) {
            trial.terms.skips_verify = true;
        }

        let position = trial
            .remaining
            .iter()
            .position(|step| self.needs_step(*step, trial, facts))?;
        trial.running = Some(trial.remaining[position]);
        trial.remaining = &trial.remaining[position + 1..];

        // Once files are touched, the command of an earlier rollback no longer counts.
        if matches!(trial.running, Some(Step::Replace | Step::Restore)) {
            self.history.has_run_rollback = false;
        }
        trial.running
    }

    /// Returns whether newer keys or a newer version of the hook cancel `trial` before its commit point.
    pub fn can_cancel(&self, trial: &Trial) -> bool {
        let installs_files = trial.kind == TrialKind::Change && !trial.terms.is_resumed;
        installs_files
            && self.machine.queue_status().is_some()
            && self.history.cancellations < CANCELLATIONS_MAX
    }

    /// Extends the hold of `trial`, whose turn is going to restart the units of a site's service.
    pub fn hold_after_restart(&self, trial: &mut Trial) {
        let starts_new_files = trial.kind == TrialKind::Change && !trial.terms.is_resumed;
        if starts_new_files && self.settings.healthy_for.is_none() {
            trial.terms.hold = trial.terms.hold.max(SHORTEST_HOLD);
        }
    }

    /// Records the end of a trial. Returns the outcome if the trial was an attempt to apply the keys.
    ///
    /// Do not call this if a stop has interrupted the trial. The next start continues it, as after a crash.
    pub fn finish(
        &mut self,
        trial: &Trial,
        result: Result<(), Fault>,
        facts: &HostFacts,
        now: Instant,
    ) -> Option<TrialOutcome> {
        if trial.kind == TrialKind::Refresh {
            self.finish_refresh(result, now);
            return None;
        }

        if result.is_ok() {
            self.note_success(trial, facts);
        } else if trial.running == Some(Step::Activate)
            && matches!(trial.kind, TrialKind::Rollback | TrialKind::Recreate)
        {
            self.history.has_run_rollback = trial.findings.is_after_command;
        }

        match trial.kind {
            TrialKind::Change | TrialKind::Checks => {
                let outcome = match &result {
                    Ok(()) => TrialOutcome::Passed,
                    Err(fault) => self.judge_fault(fault, facts),
                };
                if outcome.is_failure() && self.had_failing_files(trial) {
                    self.machine.forgo_rollback();
                }
                self.plan_next_attempt(trial, &result, facts, now);
                self.machine.applied(outcome.clone(), now);
                if matches!(outcome, TrialOutcome::Postponed(_))
                    && trial.running == Some(Step::Withdraw)
                {
                    self.machine.pause_after_withdrawal(now);
                }
                if let (Err(fault), TrialOutcome::Failed(_) | TrialOutcome::Untouched(_)) =
                    (result, &outcome)
                {
                    self.machine.set_cause(fault.cause);
                }
                if let Some(path) = trial.findings.lost_contact {
                    self.begin_cutoff(path);
                }
                return Some(outcome);
            }
            TrialKind::Rollback => {
                self.order.has_failed_rollback = self.machine.is_interrupted() && result.is_err();

                // A command such as `nginx -s reload` fails until its service runs, which needs the files.
                // So the next attempt keeps them, unless the hook restarts the service itself.
                let is_removal_futile = result.is_err()
                    && self.settings.guards_first_run
                    && !self.settings.watches_restarts
                    && self.removes_files();
                self.machine
                    .rolled_back(result.map_err(|fault| fault.reason), now);
                if is_removal_futile {
                    self.first_run.is_removal_futile = true;
                    // The attempt may have preceded a restart, which forgets its plan to retry.
                    self.machine.retry_rolled_back(true);
                    self.update_target();
                }
                self.repair.is_unchecked = true;
                self.judge_cutoff(trial);
            }
            TrialKind::Refresh | TrialKind::Recreate | TrialKind::Restart => {}
        }
        None
    }

    /// Decides what follows if the change `trial` has ended with `result`.
    fn plan_next_attempt(
        &mut self,
        trial: &Trial,
        result: &Result<(), Fault>,
        facts: &HostFacts,
        now: Instant,
    ) {
        match result.as_ref().map_err(|fault| fault.kind) {
            Err(FaultKind::Superseded) => self.note_interruption(trial, now),
            Err(FaultKind::Cancelled) => {}
            Ok(()) | Err(_) => self.history.interruptions = None,
        }

        // Try again after a rollback only if that costs no working service. With turns, the cluster decides
        // about a service that has worked.
        let is_first_run = self.settings.guards_first_run && facts.has_never_passed;
        let retries = if self.settings.has_rollout() {
            is_first_run && !self.first_run.is_service_live()
        } else if trial.findings.has_lost_unit {
            false
        } else {
            let has_survived = self.settings.names_units || !trial.findings.is_after_command;
            is_first_run && self.removes_files() || has_survived
        };
        self.machine.retry_rolled_back(retries && result.is_err());
    }

    /// Returns whether a rollback removes all files of the hook.
    fn removes_files(&self) -> bool {
        let rendering = self.rendering.as_ref();
        rendering.is_some_and(|(_, files)| files.can_remove)
    }

    pub(super) fn begin_trial(&mut self, kind: TrialKind) -> Task {
        self.repair.began_without_files = false;
        self.interrupted_check = None;

        let queue_status = self.machine.queue_status();
        let granted = queue_status
            .and_then(|status| status.terms.clone())
            .unwrap_or_default();
        let mut terms = Terms {
            must_withdraw: self.settings.withholds && !granted.replaceable.is_empty(),
            granted,
            proven: queue_status.and_then(|status| status.proven.clone()),
            is_exclusive: queue_status.is_some(),
            can_be_superseded: queue_status.is_some() || !self.settings.has_rollout(),
            ..Terms::default()
        };

        if kind == TrialKind::Refresh {
            terms = Terms {
                can_be_superseded: true,
                hold: self.settings.healthy_for.unwrap_or_default(),
                ..Terms::default()
            };
        } else if kind == TrialKind::Rollback && self.machine.is_interrupted() {
            // Nothing has failed, and the newer keys must wait. So return to the very files that last passed.
            terms.can_be_superseded = false;
        } else if kind.is_return() {
            // Files that succeeded only on this host could still be faulty, and those that succeeded
            // on all hosts could be obsolete. So the attempts alternate between them.
            terms.prefers_proven = !self.history.has_tried_proven;
            // A broken host cannot return its turn, so the newer keys would begin out of order.
            terms.can_be_superseded &= !self.has_predecessors();
            terms.lost_contact = self.cutoff.as_ref().map(|cutoff| cutoff.path);
        } else {
            terms.confirmation = self.machine.to_confirmation();
            terms.restart = self.find_owed_restart();
            terms.update = self.find_update();
        }

        Task::Run(Box::new(Trial {
            kind,
            terms,
            remaining: kind.list_steps(),
            ..Trial::default()
        }))
    }

    /// Returns whether a rollback restores files with which the health check has never passed, such as
    /// the defaults of a package.
    fn was_never_healthy(&self, facts: &HostFacts) -> bool {
        let removes_new_files =
            self.settings.guards_first_run && facts.has_never_passed && self.removes_files();
        (facts.has_found_no_health || removes_new_files)
            && !facts.has_services
            && !self.first_run.is_service_live()
    }

    fn needs_step(&self, step: Step, trial: &Trial, facts: &HostFacts) -> bool {
        let has_verify = self.settings.definition.has_verify;
        match step {
            Step::NoteServices => self.machine.queue_status().is_some(),
            // Probe only on the first attempt. By the time of a retry, the change itself might have
            // broken the service.
            Step::ProbeBefore => !facts.is_command_pending && trial.terms.granted.is_degraded,
            Step::Prepare => facts.must_prepare,
            Step::KeepGoodFiles => self.settings.definition.rolls_back,
            Step::ProbeInterrupted => trial.terms.is_resumed && has_verify,
            Step::Withdraw | Step::Activate if trial.kind == TrialKind::Checks => {
                has_verify || self.settings.names_services
            }
            Step::Activate => trial.kind.is_return() || facts.is_command_pending,

            Step::MarkPending => !facts.is_command_pending,
            // The command must have run, because even a healthy service could otherwise still have
            // the bad files loaded.
            Step::ProbeRecovery => self.history.has_run_rollback,
            Step::ChooseFiles => trial.kind == TrialKind::Rollback && !trial.terms.is_resumed,
            Step::Restore => !trial.terms.is_resumed,

            Step::Stage
            | Step::Check
            | Step::CheckInPlace
            | Step::Withdraw
            | Step::Replace
            | Step::Commit
            | Step::CommitRollback => true,
        }
    }

    fn complete_step(&mut self, step: Step, trial: &mut Trial, facts: &HostFacts) {
        let found = trial.findings;
        match step {
            Step::NoteServices => self.note_baseline(trial, facts),
            Step::ProbeBefore => self.note_probe(trial),
            Step::Stage | Step::Check if trial.kind == TrialKind::Refresh => {}
            Step::Stage => self.plan_change(trial, facts),
            Step::Check if found.has_checked_all => {
                self.evidence.note_checks(&self.settings.definition)
            }
            Step::ProbeInterrupted => trial.terms.is_resumed = found.passes == Some(true),
            Step::ProbeRecovery => trial.terms.is_resumed = found.has_recovered,
            Step::ChooseFiles => self.history.has_tried_proven = trial.terms.prefers_proven,
            Step::Replace => {
                self.history.cancellations = 0;
                self.order.has_failed_rollback = false;
            }
            Step::CheckInPlace | Step::Activate => trial.has_acted = true,
            Step::Prepare
            | Step::KeepGoodFiles
            | Step::Check
            | Step::Withdraw
            | Step::Commit
            | Step::MarkPending
            | Step::Restore
            | Step::CommitRollback => {}
        }
    }

    /// Decides the rest of a change, once it is known what the change alters.
    fn plan_change(&mut self, trial: &mut Trial, facts: &HostFacts) {
        self.history.has_tried_proven = false;
        let found = trial.findings;

        let needs_command =
            found.has_changes || facts.is_command_pending || trial.terms.restart.is_some();
        if found.untried == UntriedSteps::Checks && !needs_command {
            trial.kind = TrialKind::Checks;
            trial.remaining = trial.kind.list_steps();
            trial.terms.is_resumed = true;
            // Default `healthy-for` to zero, because the service is not restarted.
            trial.terms.hold = self.settings.healthy_for.unwrap_or_default();
            return;
        }

        trial.terms.can_be_superseded &= self.can_leave_change(facts);
        trial.terms.is_forced = self.settings.is_guarded()
            || found.untried == UntriedSteps::Command
            || trial.terms.restart.is_some();
        // Skip a command that ran before the hook was interrupted. Otherwise a command that reboots
        // the host would run again after the reboot.
        trial.terms.is_resumed = found.was_interrupted;

        let can_relapse = self.settings.definition.has_verify
            || self.settings.watches_restarts
            || facts.has_services;
        let has_unproven_files = self
            .machine
            .queue_status()
            .is_some_and(|status| !status.skips_hold);
        let granted = &trial.terms.granted;
        let canary_hold = self.settings.canary_healthy_for;
        let leads_others = has_unproven_files && !granted.follows_canary;

        trial.terms.hold = match (canary_hold, self.settings.healthy_for) {
            (Some(hold), _) if leads_others => hold,
            (_, Some(hold)) => hold,
            _ if can_relapse && granted.is_repair => DEFAULT_HOLD,
            // Files that only this host gets need their own hold, but no longer one than the canary's.
            _ if can_relapse && has_unproven_files => {
                canary_hold.map_or(DEFAULT_HOLD, |hold| hold.min(DEFAULT_HOLD))
            }
            _ => Duration::ZERO,
        };
        self.continue_interrupted(trial);
    }

    fn note_success(&mut self, trial: &Trial, facts: &HostFacts) {
        self.repair.owes_command = false;
        self.history.has_run_rollback = false;
        self.history.has_tried_proven = false;

        let definition = &self.settings.definition;
        if trial.kind.is_return() {
            if !facts.has_previous_version && !trial.terms.skips_verify {
                self.evidence.note_rollback(definition);
            }
        } else if trial.has_acted {
            self.evidence
                .note_change(definition, trial.findings.durations);
            if trial.terms.restart.is_some() {
                self.evidence.restarted.clone_from(&trial.terms.restart);
            }
        }
    }

    fn judge_fault(&mut self, fault: &Fault, facts: &HostFacts) -> TrialOutcome {
        let reason = fault.reason.clone();
        let outcome = match fault.kind {
            FaultKind::Cancelled => {
                self.history.cancellations += 1;
                self.machine.cancel();
                return TrialOutcome::Superseded;
            }
            FaultKind::Superseded => return TrialOutcome::Superseded,
            FaultKind::Postponed => return TrialOutcome::Postponed(reason),
            _ if facts.is_command_pending => TrialOutcome::Failed(reason),
            FaultKind::Disk => TrialOutcome::Unable(reason),
            FaultKind::Failure | FaultKind::MissingKeys => TrialOutcome::Untouched(reason),
        };

        self.history.fault = Some(fault.kind);
        outcome
    }
}
