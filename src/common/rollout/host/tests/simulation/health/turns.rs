//! One change or rollback on a host. It carries out the actions of the real turn, whose command is `systemctl restart`.

use std::time::Duration;

use oxetcd_fleet::rollout::presence::AnnouncerState;
use oxetcd_fleet::rollout::{Request, TurnStep};

use super::announcers::{Life, STOP_DELAY, Stop, Withholding};
use super::config::{Config, Effect};
use super::services::Process;
use super::trials::to_failure;
use super::{Millis, NEVER, SECOND, World};
use crate::host::deployer::{Fault, FaultKind, Trial};
use crate::host::turn::{
    AffectedService, AnnouncementState, AwaitedFollower, Observation, ServiceStatus, StopRequest,
    TurnAction, TurnEnd, TurnMachine, TurnPhase, TurnPlan, UnitProgress,
};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(25);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(12);

/// The time for which a service stays withheld after its hook was killed.
const WITHHOLDING_LEASE: Millis = 15 * SECOND;

pub(super) struct RunningTurn {
    pub(super) turn: TurnMachine,
    pub(super) confirmation: Option<Request>,
    has_restarted: bool,
    earlier_withholding: Option<Withholding>,
}

impl World {
    pub(super) fn advance_turn(&mut self, id: usize) {
        let Some(mut running) = self.hooks[id].turn.take() else {
            return;
        };
        if running.turn.phase() == TurnPhase::Command && !self.hooks[id].is_restart_queued {
            running.has_restarted = true;
            running.turn.finished(true);
        }

        let observed = self.observe_turn(id, &running);
        loop {
            let action = running.turn.next(&observed, self.instant());
            if !running.turn.is_withholding() {
                self.withhold(id, None);
            }

            match action {
                TurnAction::Wait => break,
                TurnAction::Confirm => {
                    self.send_step(id, running.confirmation.clone().expect("a change"))
                }
                TurnAction::Report(stage) => {
                    let mut request = running.confirmation.clone().expect("a change");
                    request.hook.get_or_insert_default().stage = Some(stage);
                    self.send_step(id, request);
                }
                TurnAction::Replace if observed.has_newer_files && self.can_cancel(id) => {
                    self.count("cancelled change");
                    self.withhold(id, running.earlier_withholding);
                    return self.continue_trial(id, Err(Fault::new(FaultKind::Cancelled, "")));
                }
                TurnAction::Replace => self.continue_trial(id, Ok(())),
                TurnAction::RunCommand => {
                    self.check_before_start(id);
                    self.hooks[id].is_restart_queued = self.hooks[id].instance.is_some()
                }
                TurnAction::Verify => running.turn.finished(self.passes_verify(id)),
                TurnAction::Terminate => {
                    running.turn.finished(false);
                }
                TurnAction::End(end) => return self.end_turn(id, &running, end),
            }
        }
        self.hooks[id].turn = Some(running);
    }

    fn can_cancel(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        let running = hook.deployer.as_ref().zip(hook.trial.as_ref());
        running.is_some_and(|(deployer, trial)| deployer.can_cancel(trial))
    }

    /// Ends the turn of a hook that is killed. systemd completes a restart that the command has queued.
    pub(super) fn abandon_turn(&mut self, id: usize) {
        self.hooks[id].turn = None;
        self.hooks[id].trial = None;
        self.hooks[id].has_run_rollback = false;

        let lease = self.find_withholding(id).map(|lease| Withholding {
            until: self.now + WITHHOLDING_LEASE,
            ..lease
        });
        self.withhold(id, lease);
    }

    /// Restarts a hook's service once the announcer that the restart stops first has ended.
    pub(super) fn complete_queued_restart(&mut self, id: usize) {
        let Some(instance) = self.hooks[id].instance else {
            return;
        };
        let announcer = &mut self.instances[instance].announcer;
        if !self.hooks[id].is_restart_queued {
            return;
        }

        if announcer.is_bound {
            announcer.stop(Stop::Restart, self.now);
        }
        if !matches!(announcer.life, Life::Stopping { .. }) {
            self.trace(format_args!("{} restarts", self.instances[instance].key));
            self.hooks[id].is_restart_queued = false;
            self.check_restart(id, instance);
            self.start_service(instance);
        }
    }

    fn plan_turn(&self, id: usize, trial: &Trial) -> TurnPlan {
        let terms = &trial.terms.granted;
        let hook = &self.hooks[id];
        let services = hook
            .owed
            .iter()
            .map(|owed| &self.instances[*owed])
            .map(|instance| AffectedService {
                key: instance.key.clone(),
                is_replaceable: terms.replaceable.contains(&instance.key),
                can_withdraw: !instance
                    .announcer
                    .withholding
                    .is_some_and(|lease| lease.withdraws && lease.until == NEVER),
            });

        TurnPlan {
            is_rollback: trial.kind.is_return(),
            is_cut_off: false,
            is_resumed: trial.terms.is_resumed,
            hold: trial.terms.hold,
            verifies_once: false,
            has_verify: self.deployments[hook.deployment].has_verify && !trial.terms.skips_verify,
            command_timeout: COMMAND_TIMEOUT,
            verify_timeout: VERIFY_TIMEOUT,
            reload_timeout: None,
            withholds: self.names_services(id),
            is_overridden: terms.is_overridden,
            needs_lock: terms.needs_lock && !trial.kind.is_return(),
            reports_start: terms.reports_start && !trial.kind.is_return(),
            services: services.collect(),
        }
    }

    pub(super) fn begin_turn(&mut self, id: usize, trial: &Trial) {
        let running = RunningTurn {
            turn: TurnMachine::new(self.plan_turn(id, trial), self.instant()),
            confirmation: trial.terms.confirmation.clone(),
            has_restarted: false,
            earlier_withholding: self
                .find_withholding(id)
                .filter(|lease| lease.until == NEVER),
        };

        if running.turn.is_withholding() {
            let withdraws = !running.turn.list_withdrawn().is_empty()
                || running
                    .earlier_withholding
                    .is_some_and(|lease| lease.withdraws);
            self.withhold(
                id,
                Some(Withholding {
                    withdraws,
                    until: NEVER,
                }),
            );
        }
        self.hooks[id].turn = Some(running);
    }

    fn end_turn(&mut self, id: usize, running: &RunningTurn, end: TurnEnd) {
        self.trace(format_args!("the turn of hook {id} ends: {end:?}"));
        let hook = &mut self.hooks[id];
        hook.response_deadline = None;

        let trial = hook.trial.as_mut().expect("a running trial");
        trial.findings.is_after_command = matches!(
            running.turn.phase(),
            TurnPhase::Verifying | TurnPhase::Returning
        );

        let reason = format!("{end:?}");
        let result = match end {
            TurnEnd::Passed | TurnEnd::PassedWithout(_) => Ok(()),
            TurnEnd::Postponed(reason) => {
                self.count("postponed turn");
                self.withhold(id, running.earlier_withholding);
                Err(Fault::new(FaultKind::Postponed, &reason))
            }
            TurnEnd::Superseded => Err(Fault::new(FaultKind::Superseded, &reason)),
            TurnEnd::CommandFailed => Err(to_failure(TurnStep::Command, &reason)),
            TurnEnd::VerifyFailed => Err(to_failure(TurnStep::Health, &reason)),
            TurnEnd::Relapsed(_) => Err(to_failure(TurnStep::Hold, &reason)),
            TurnEnd::NotBack(_) => Err(to_failure(TurnStep::Return, &reason)),
        };
        self.continue_trial(id, result);
    }

    pub(super) fn passes_verify(&self, id: usize) -> bool {
        let hook = &self.hooks[id];
        match hook.instance.map(|instance| &self.instances[instance]) {
            Some(instance) => {
                instance.is_working && instance.config.effect() != Effect::WrongResponses
            }
            None => hook.files.is_some_and(Config::is_good),
        }
    }

    fn find_withholding(&self, id: usize) -> Option<Withholding> {
        self.instances[self.hooks[id].instance?]
            .announcer
            .withholding
    }

    fn withhold(&mut self, id: usize, lease: Option<Withholding>) {
        if let Some(instance) = self.hooks[id].instance {
            self.instances[instance].announcer.withholding = lease;
        }
    }

    fn observe_turn(&self, id: usize, running: &RunningTurn) -> Observation {
        let hook = &self.hooks[id];
        let is_connected = self.is_connected(hook.host);
        let has_other_value = self.deployments[hook.deployment].config.value != hook.wanted.value;

        let services = hook.owed.iter().map(|&owed| {
            let status =
                self.observe_service(owed, running.has_restarted && hook.instance == Some(owed));
            (self.instances[owed].key.clone(), status)
        });
        Observation {
            is_cluster_down: !is_connected,
            has_newer_files: has_other_value
                && self.deployments[hook.deployment].definition() == hook.loader.running
                && is_connected
                && hook
                    .trial
                    .as_ref()
                    .is_some_and(|trial| trial.terms.can_be_superseded)
                && hook.good.is_some(),
            services: services.collect(),
            ..Observation::default()
        }
    }

    fn observe_announcer(&self, id: usize) -> ServiceStatus {
        let announcer = &self.instances[id].announcer;
        let host = &self.hosts[self.instances[id].host];
        let state = self.announcer_state(id);

        let announcement = match (announcer.life, state) {
            (Life::Ended(_), _) => AnnouncementState::NotRunning,
            (Life::Stopping { .. }, _) => AnnouncementState::Stopping,
            (_, AnnouncerState::Announced | AnnouncerState::Settling | AnnouncerState::Suspect) => {
                AnnouncementState::Announced
            }
            (_, AnnouncerState::Withdrawn) if host.knows_drain => AnnouncementState::Drained,
            (_, AnnouncerState::Disconnected) => AnnouncementState::Disconnected,
            (Life::Running, _) => AnnouncementState::Absent("not announced".to_owned()),
        };
        ServiceStatus {
            announcement,
            is_settling: announcer.settling_since.is_some() || state == AnnouncerState::Suspect,
            ..ServiceStatus::default()
        }
    }

    fn observe_service(&self, id: usize, was_restarted: bool) -> ServiceStatus {
        let instance = &self.instances[id];
        let announcer = &instance.announcer;
        let has_ended = instance.process == Process::Crashed || self.has_exited(id);

        let unit = match instance.process {
            _ if !announcer.is_bound => UnitProgress::Unknown,
            Process::Running { .. } if !has_ended => UnitProgress::Running,
            _ if was_restarted => UnitProgress::Died,
            Process::Stopped => UnitProgress::Stopped,
            Process::Running { .. } | Process::Crashed => UnitProgress::Failed,
        };
        let stop = match announcer.life {
            Life::Running => None,
            Life::Stopping { cause, .. } | Life::Ended(cause) => match cause {
                Stop::Deliberate => Some(StopRequest::Stop),
                Stop::Restart | Stop::Shutdown => Some(StopRequest::Restart),
                Stop::Crash => None,
            },
        };
        let follower = announcer
            .settling_since
            .filter(|_| !self.has_balancer_applied(id))
            .map(|since| AwaitedFollower {
                name: "the balancer".to_owned(),
                is_failing: self.balancer.is_failing && self.now >= since + STOP_DELAY,
            });

        ServiceStatus {
            follower,
            run: Some(announcer.run.to_string()),
            stop,
            unit,
            is_taken_over: self.is_connected(instance.host)
                && self.cluster.own_records[instance.host]
                    .taken_over
                    .contains(&instance.key),
            ..self.observe_announcer(id)
        }
    }
}
