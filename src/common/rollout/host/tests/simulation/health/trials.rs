//! The effect of each step of a trial on a simulated host. The real deployer chooses the steps.

use oxetcd_fleet::rollout::{CauseKind, FailureCause, TurnStep};

use super::World;
use super::announcers::Life;
use super::config::{Config, Effect};
use crate::host::TrialOutcome;
use crate::host::deployer::{Fault, FaultKind, Step, Trial, TrialKind, end_attempt};

pub(crate) fn to_failure(step: TurnStep, reason: &str) -> Fault {
    Fault {
        cause: FailureCause::new(CauseKind::Other, step),
        ..Fault::new(FaultKind::Failure, reason)
    }
}

impl World {
    pub(super) fn begin_trial(&mut self, id: usize, trial: Box<Trial>) {
        self.count_trial(id, &trial);
        match trial.kind {
            TrialKind::Change | TrialKind::Checks => {
                let hook = &mut self.hooks[id];
                hook.reported.attempt = Some(hook.index);
                if !hook.is_command_pending {
                    hook.was_failing = None;
                }
            }
            TrialKind::Rollback => self.note_rollback(id),
            TrialKind::Refresh | TrialKind::Recreate | TrialKind::Restart => {
                self.count("command without a turn")
            }
        }
        self.hooks[id].trial = Some(trial);
        self.continue_trial(id, Ok(()));
    }

    /// Takes the result of the running step. Then carries out steps until one takes time, or the trial ends.
    pub(super) fn continue_trial(&mut self, id: usize, mut result: Result<(), Fault>) {
        let mut trial = self.hooks[id].trial.take().expect("a running trial");
        while result.is_ok() {
            let facts = self.gather_facts(id);
            let Some(step) = self.hooks[id].deployer().advance(&mut trial, &facts) else {
                break;
            };

            result = self.run_step(id, step, &mut trial);
            if step == Step::Activate || step == Step::Withdraw && !trial.terms.is_resumed {
                self.hooks[id].trial = Some(trial);
                return;
            }
        }
        self.end_trial(id, &trial, result);
    }

    pub(super) fn probe_service(&self, id: usize) -> Option<bool> {
        let has_verify = self.deployments[self.hooks[id].deployment].has_verify;
        has_verify.then(|| self.passes_verify(id))
    }

    fn count_trial(&mut self, id: usize, trial: &Trial) {
        let hook = &self.hooks[id];
        let effect = match hook.wanted.effect() {
            _ if trial.kind.is_return() => "trial: rollback",
            Effect::Good => "trial: good files",
            Effect::DiesAfter(_) => "trial: late failure",
            Effect::CrashLoop => "trial: crash loop",
            Effect::WrongResponses | Effect::NeverWorks => "trial: failure",
            Effect::Rejected => "trial: rejection",
        };

        self.count(effect);
        let instance = self.hooks[id].instance;
        let is_down = instance.is_some_and(|instance| !self.instances[instance].is_working);
        if is_down && !self.hooks[id].is_command_pending && self.hooks[id].good.is_some() {
            self.count("trial: host is down");
        }
    }

    fn run_step(&mut self, id: usize, step: Step, trial: &mut Trial) -> Result<(), Fault> {
        let is_new_version = self.has_previous_version(id);
        let hook = &mut self.hooks[id];
        hook.evidence.baseline = hook.deployer().evidence().baseline;
        match step {
            Step::NoteServices => self.note_owed_services(id),
            Step::ProbeBefore => {
                trial.findings.passes = self.probe_service(id);
                self.hooks[id].was_failing = trial.findings.passes.map(|passes| !passes);
            }
            Step::ProbeInterrupted => trial.findings.passes = self.probe_service(id),
            Step::Stage if hook.wanted.effect() == Effect::Rejected => {
                return Err(to_failure(TurnStep::Check, "the check failed"));
            }
            Step::Stage => {
                trial.findings.has_changes = hook.files != Some(hook.wanted);
                trial.findings.has_checked_all = trial.findings.has_changes;
            }
            Step::KeepGoodFiles => self.keep_proven_files(id, trial.terms.proven.as_deref()),
            Step::Prepare | Step::Check | Step::CheckInPlace | Step::Activate => {}

            Step::Withdraw => self.begin_turn(id, trial),
            Step::Replace => hook.install(Some(hook.wanted)),
            Step::Commit if is_new_version => hook.commit(None),
            Step::Commit => hook.commit(hook.earlier.or(hook.good)),

            Step::MarkPending => hook.is_command_pending = true,
            Step::ProbeRecovery => trial.findings.has_recovered = self.has_recovered(id),
            Step::ChooseFiles if trial.terms.prefers_proven && hook.earlier.is_some() => {
                hook.chosen = hook.earlier;
                self.count("rollback past passed files");
            }
            Step::ChooseFiles => hook.chosen = hook.good,
            Step::Restore => hook.install(hook.chosen),
            Step::CommitRollback => hook.commit(None),
        }
        Ok(())
    }

    fn end_trial(&mut self, id: usize, trial: &Trial, result: Result<(), Fault>) {
        let now = self.instant();
        let facts = self.gather_facts(id);
        let hook = &mut self.hooks[id];
        if !hook.is_command_pending {
            hook.owed.clear();
        }
        if trial.kind == TrialKind::Rollback {
            hook.has_failed_rollback = result.is_err();
            hook.has_run_rollback = result.is_err() && trial.findings.is_after_command;
            if result.is_err() {
                self.count("failed rollback");
            }
        }

        if result.is_ok() {
            self.note_passed_command(id);
        }

        let is_cancelled = matches!(&result, Err(fault) if fault.kind == FaultKind::Cancelled);
        if is_cancelled && self.hooks[id].has_failed_rollback {
            self.count("cancelled change after a failed rollback");
        }

        let hook = &mut self.hooks[id];
        if let Some(outcome) = hook.deployer().finish(trial, result, &facts, now) {
            // A change that has not begun leaves the earlier one, whose next rollback is still a retry.
            hook.has_failed_rollback &=
                is_cancelled || matches!(outcome, TrialOutcome::Postponed(_));
            end_attempt(&mut hook.reported, hook.index, &outcome);
            self.check_outcome(id, &outcome);
        }
        if self.hooks[id].has_read_keys {
            self.show_target(id);
        }
    }

    fn has_recovered(&self, id: usize) -> bool {
        let owed = &self.hooks[id].owed;
        let is_announced = |instance: &usize| self.instances[*instance].announcer.has_written;
        self.probe_service(id)
            .unwrap_or_else(|| owed.is_empty() || owed.iter().any(is_announced))
    }

    /// Drops the earlier files, unless they alone have the values that last succeeded on the whole rollout.
    fn keep_proven_files(&mut self, id: usize, proven: Option<&str>) {
        let hook = &mut self.hooks[id];
        let is_proven = |files: Config| Some(files.value.number.to_string().as_str()) == proven;

        let is_way_back = hook.earlier.is_some_and(is_proven)
            && !hook.good.is_some_and(is_proven)
            && hook.earlier != Some(hook.wanted);
        if !is_way_back {
            hook.earlier = None;
        }
    }

    fn note_owed_services(&mut self, id: usize) {
        for instance in self.list_affected(id) {
            let announcer = &self.instances[instance].announcer;
            if announcer.life == Life::Running
                && announcer.has_written
                && !self.hooks[id].owed.contains(&instance)
            {
                self.hooks[id].owed.push(instance);
            }
        }
    }
}
