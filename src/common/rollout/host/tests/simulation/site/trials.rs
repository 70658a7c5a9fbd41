//! The effect of each step of a trial on a host. The real deployer chooses the steps, and the real turn decides when they end.

use std::time::Duration;

use oxetcd_fleet::rollout::{Baseline, TurnStep};

use super::super::health::to_failure;
use super::{Millis, SECOND, SERVICES, WEB, World};
use crate::host::deployer::{Fault, FaultKind, Step, Trial, end_attempt};
use crate::host::turn::{Observation, TurnAction, TurnEnd, TurnMachine, TurnPhase, TurnPlan};

const VERIFY_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct RunningTrial {
    trial: Box<Trial>,
    /// The step that has yet to end.
    step: Option<Step>,
    /// The end of the commands that precede the commit point.
    prepares_until: Millis,
    turn: Option<TurnMachine>,
}

impl World {
    pub(super) fn begin_trial(&mut self, host: usize, service: usize, trial: Box<Trial>) {
        let prepares_until = self.now + *self.random.pick(&[0, 0, 1, 3]) * SECOND;
        let is_change = !trial.kind.is_return();
        let hook = self.hook(host, service);
        let value = hook.wanted.value;
        hook.trial = Some(RunningTrial {
            trial,
            step: None,
            prepares_until,
            turn: None,
        });

        if is_change {
            hook.reported.attempt = Some(hook.index);
            self.check_order(host, service, value);
        }
        self.advance_trial(host, service);
    }

    /// Carries out the steps of the running trial, if any, until one takes time or the trial ends.
    pub(super) fn advance_trial(&mut self, host: usize, service: usize) {
        let Some(mut running) = self.hook(host, service).trial.take() else {
            return;
        };

        let result = loop {
            if running.step.is_none() {
                let facts = self.gather_facts(host, service);
                let deployer = self.hook(host, service).deployer();
                running.step = deployer.advance(&mut running.trial, &facts);
            }
            let Some(step) = running.step else {
                break Ok(());
            };

            match self.run_step(host, service, step, &mut running) {
                Some(Ok(())) => running.step = None,
                Some(Err(fault)) => break Err(fault),
                None => {
                    self.hook(host, service).trial = Some(running);
                    return;
                }
            }
        };
        self.end_trial(host, service, &running.trial, result);
    }

    /// Returns the result of `step`, or `None` if it takes more time.
    fn run_step(
        &mut self,
        host: usize,
        service: usize,
        step: Step,
        running: &mut RunningTrial,
    ) -> Option<Result<(), Fault>> {
        let time = self.now;
        let is_working = self.hosts[host].is_working(service, time);
        let trial = &mut running.trial;
        if step == Step::Replace && self.is_cancelled(host, service, trial) {
            self.count("cancelled change");
            self.hook(host, service).cancellations += 1;
            return Some(Err(Fault::new(FaultKind::Cancelled, "cancelled")));
        }
        if step == Step::Replace {
            self.check_installation(host, service);
        }

        let is_crashing = self.hosts[host].crashing == Some(service);
        let hook = self.hook(host, service);
        hook.evidence.baseline = hook.deployer().evidence().baseline;
        match step {
            Step::NoteServices if !hook.is_command_pending => {
                hook.was_announced = is_working || is_crashing;
                if is_crashing {
                    trial.findings.restarts = Baseline::CRASH_LOOP;
                }
            }
            Step::ProbeBefore => trial.findings.passes = Some(is_working),
            Step::Stage => trial.findings.has_changes = hook.files != Some(hook.wanted.value),
            Step::Withdraw if !trial.kind.is_return() && time < running.prepares_until => {
                return None;
            }
            Step::Replace => {
                hook.files = Some(hook.wanted.value);
                hook.is_command_pending = true;
                hook.cancellations = 0;
            }
            Step::Activate => return self.drive_turn(host, service, running),
            Step::Commit => {
                hook.good = hook.files;
                hook.is_command_pending = false;
                hook.reported.acted_at = Some(hook.index);
            }

            Step::MarkPending => hook.is_command_pending = true,
            Step::ProbeRecovery => trial.findings.has_recovered = is_working,
            Step::Restore => hook.files = hook.good,
            Step::CommitRollback => hook.is_command_pending = false,

            Step::NoteServices
            | Step::Prepare
            | Step::KeepGoodFiles
            | Step::Check
            | Step::CheckInPlace
            | Step::ProbeInterrupted
            | Step::Withdraw
            | Step::ChooseFiles => {}
        }
        Some(Ok(()))
    }

    fn is_cancelled(&mut self, host: usize, service: usize, trial: &Trial) -> bool {
        let is_ending = self.gather_facts(host, service).stop.is_some();
        let is_unwanted = is_ending || self.has_newer_files(host, service);
        is_unwanted && self.hook(host, service).deployer().can_cancel(trial)
    }

    pub(super) fn has_newer_files(&mut self, host: usize, service: usize) -> bool {
        let latest = self.read_keys(host, service);
        let wanted = self.hook(host, service).wanted;
        latest.is_some_and(|latest| latest.value != wanted.value)
    }

    fn drive_turn(
        &mut self,
        host: usize,
        service: usize,
        running: &mut RunningTrial,
    ) -> Option<Result<(), Fault>> {
        let now = self.instant();
        let is_crashing = self.hosts[host].crashing == Some(service);
        let hold = Duration::from_millis(self.holds[service]);
        let trial = &mut running.trial;
        let turn = running.turn.get_or_insert_with(|| {
            let plan = TurnPlan {
                hold: if trial.kind.is_return() {
                    Duration::ZERO
                } else {
                    hold
                },
                is_rollback: trial.kind.is_return(),
                is_resumed: trial.terms.is_resumed,
                has_verify: !trial.terms.skips_verify,
                command_timeout: VERIFY_TIMEOUT,
                verify_timeout: VERIFY_TIMEOUT,
                ..TurnPlan::default()
            };
            TurnMachine::new(plan, now)
        });

        let is_broken = self.hook(host, service).deployer().machine().is_broken();
        if service == WEB && is_broken && self.has_newer_files(host, service) {
            self.count("newer keys during the rollback of a failed successor");
        }

        // Files that need no write do not end a turn.
        let latest = self.read_keys(host, service).map(|latest| latest.value);
        let observed = Observation {
            has_newer_files: trial.terms.can_be_superseded
                && self.has_newer_files(host, service)
                && latest != self.hook(host, service).files,
            ..Observation::default()
        };

        loop {
            match turn.next(&observed, now) {
                TurnAction::Wait => return None,
                TurnAction::Replace => {}
                TurnAction::RunCommand => {
                    let start_time = *self.random.pick(&[1, 1, 3]) * SECOND;
                    self.hook(host, service).starts_until = self.now + start_time;
                    trial.findings.is_after_command = true;
                    turn.finished(true);
                }
                TurnAction::Verify if is_crashing => {
                    turn.finished(turn.phase() == TurnPhase::Verifying)
                }
                TurnAction::Verify => turn.finished(self.hosts[host].is_working(service, self.now)),
                TurnAction::End(TurnEnd::Passed) => return Some(Ok(())),
                TurnAction::End(TurnEnd::Superseded) => {
                    self.count("superseded change");
                    return Some(Err(Fault::new(FaultKind::Superseded, "superseded")));
                }
                TurnAction::End(TurnEnd::Relapsed(_)) => {
                    return Some(Err(to_failure(TurnStep::Hold, "hold")));
                }
                TurnAction::End(_) => return Some(Err(to_failure(TurnStep::Health, "verify"))),
                action @ (TurnAction::Confirm | TurnAction::Report(_) | TurnAction::Terminate) => {
                    panic!("no simulated turn needs {action:?}")
                }
            }
        }
    }

    fn end_trial(&mut self, host: usize, service: usize, trial: &Trial, result: Result<(), Fault>) {
        self.trace(format_args!(
            "h{host}/{} ends its {:?}: {:?}",
            SERVICES[service],
            trial.kind,
            result.as_ref().map_err(|fault| fault.kind)
        ));

        let now = self.instant();
        let facts = self.gather_facts(host, service);
        let hook = self.hook(host, service);
        hook.was_announced &= hook.is_command_pending;
        if let Some(outcome) = hook.deployer().finish(trial, result, &facts, now) {
            end_attempt(&mut hook.reported, hook.index, &outcome);
        }

        if hook.index > 0 {
            self.describe_hook(host, service);
            self.hook(host, service).show_target();
        }
        self.receive_announcers(host);
    }
}
