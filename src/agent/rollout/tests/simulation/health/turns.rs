//! One change or rollback on a host. It carries out the actions of the real turn, whose command is `systemctl restart`.
//!
//! An older agent is the same turn without the inputs that its release lacks: outages, takeovers and the state of units.

use std::time::Duration;

use super::announcers::{Life, STOP_DELAY, Stop, Withholding};
use super::config::{Config, Effect};
use super::hosts::Release;
use super::progress::end_attempt;
use super::services::Process;
use super::{Millis, NEVER, SECOND, World};
use crate::agent::rollout::Outcome;
use crate::agent::rollout::turn::{
    AffectedService, Announcement, AwaitedFollower, Observation, ServiceStatus, StopRequest, Turn,
    TurnAction, TurnEnd, TurnPhase, TurnPlan, UnitProgress,
};
use crate::fleet::rollout::coordinator::AnnouncerState;
use crate::fleet::rollout::{Request, TurnTerms};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(25);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(12);

const DEFAULT_HOLD: Millis = 10 * SECOND;

/// The time for which a service stays withheld after its hook was killed.
const WITHHOLDING_LEASE: Millis = 15 * SECOND;

pub(super) struct RunningTurn {
    pub(super) turn: Turn,
    pub(super) confirmation: Option<Request>,
    config: Config,
    is_rollback: bool,

    has_restarted: bool,
    earlier_withholding: Option<Withholding>,
}

impl World {
    pub(super) fn begin_change(&mut self, id: usize) {
        let config = self.hooks[id].wanted;
        self.hooks[id].reported.attempt = Some(self.hooks[id].index);
        if config.effect() == Effect::Rejected {
            return self.end_change(id, Outcome::Untouched("the check failed".to_owned()));
        }

        if self.hosts[self.hooks[id].host].release != Release::Current {
            self.count("turn of an older agent");
        }

        let mut hold = 0;
        if let Some(skips_hold) = self.hooks[id]
            .machine()
            .queue_status()
            .map(|queue_status| queue_status.skips_hold)
        {
            let default = if skips_hold { 0 } else { DEFAULT_HOLD };
            hold = self.deployments[self.hooks[id].deployment]
                .healthy_for
                .unwrap_or(default);
            self.note_owed_services(id);
        }
        if !self.hooks[id].is_command_pending {
            let has_verify = self.deployments[self.hooks[id].deployment].has_verify;
            self.hooks[id].was_failing =
                (self.read_terms(id).is_degraded && has_verify).then(|| !self.passes_verify(id));
        }

        self.keep_proven_files(id);
        self.hooks[id].has_run_rollback = false;
        let plan = TurnPlan {
            hold: Duration::from_millis(hold),
            ..self.plan_turn(id)
        };
        self.begin_turn(id, config, plan);
    }

    pub(super) fn begin_rollback(&mut self, id: usize) {
        self.note_rollback(id);
        self.hooks[id].is_command_pending = true;

        let hook = &self.hooks[id];
        let has_recovered = if self.deployments[hook.deployment].has_verify {
            self.passes_verify(id)
        } else {
            hook.owed.is_empty()
                || hook
                    .owed
                    .iter()
                    .any(|owed| self.instances[*owed].announcer.has_written)
        };

        let is_resumed = hook.has_run_rollback && has_recovered;
        let config = self.choose_rollback_files(id, is_resumed);
        let plan = TurnPlan {
            is_rollback: true,
            is_resumed,
            ..self.plan_turn(id)
        };
        self.begin_turn(id, config, plan);
    }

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
                TurnAction::Replace => {
                    self.hooks[id].files = Some(running.config);
                    self.hooks[id].is_command_pending = true;
                }
                TurnAction::RunCommand => {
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

    /// Ends the turn of a hook that is killed. systemd completes a restart that the command has queued.
    pub(super) fn abandon_turn(&mut self, id: usize) {
        self.hooks[id].turn = None;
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

    /// Drops the earlier files, unless they alone have the values that last succeeded on the whole rollout.
    fn keep_proven_files(&mut self, id: usize) {
        let hook = &mut self.hooks[id];
        let proven = hook
            .machine()
            .queue_status()
            .and_then(|queue_status| queue_status.proven.clone());
        let is_proven = |files: Config| Some(files.value.number.to_string()) == proven;

        let is_way_back = hook.earlier.is_some_and(is_proven)
            && !hook.good.is_some_and(is_proven)
            && hook.earlier != Some(hook.wanted);
        if !is_way_back || self.hosts[hook.host].release != Release::Current {
            hook.earlier = None;
        }
        hook.returns_to_earlier = false;
    }

    /// Chooses the earlier files or, if those have just failed, the last that passed on this host.
    fn choose_rollback_files(&mut self, id: usize, is_resumed: bool) -> Config {
        let hook = &mut self.hooks[id];
        if !is_resumed {
            hook.returns_to_earlier = !hook.returns_to_earlier;
        }

        if hook.returns_to_earlier
            && let Some(earlier) = hook.earlier
        {
            self.count("rollback past passed files");
            return earlier;
        }
        hook.good.expect("files that passed")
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

    fn read_terms(&mut self, id: usize) -> TurnTerms {
        if self.hosts[self.hooks[id].host].release != Release::Current {
            return TurnTerms::default();
        }
        self.hooks[id]
            .machine()
            .queue_status()
            .and_then(|queue_status| queue_status.terms.clone())
            .unwrap_or_default()
    }

    fn plan_turn(&mut self, id: usize) -> TurnPlan {
        let terms = self.read_terms(id);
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
            has_verify: self.deployments[hook.deployment].has_verify,
            command_timeout: COMMAND_TIMEOUT,
            verify_timeout: VERIFY_TIMEOUT,
            withholds: self.names_services(id),
            is_overridden: terms.is_overridden,
            services: services.collect(),
            ..TurnPlan::default()
        }
    }

    fn begin_turn(&mut self, id: usize, config: Config, plan: TurnPlan) {
        let running = RunningTurn {
            is_rollback: plan.is_rollback,
            turn: Turn::new(plan, self.instant()),
            confirmation: self.hooks[id].machine().to_confirmation(),
            config,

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
        let now = self.instant();
        let hook = &mut self.hooks[id];
        hook.response_deadline = None;
        if !running.is_rollback {
            let is_return = matches!(end, TurnEnd::NotBack(_));
            hook.failed_step = if is_return { "return" } else { "" };
        }

        let outcome = match end {
            TurnEnd::Passed | TurnEnd::PassedWithout(_) => {
                if hook.files != hook.good {
                    hook.earlier = if running.is_rollback {
                        None
                    } else {
                        hook.earlier.or(hook.good)
                    };
                }
                hook.good = hook.files;
                hook.is_command_pending = false;
                Outcome::Passed
            }
            TurnEnd::Postponed(reason) => {
                self.count("postponed turn");
                self.withhold(id, running.earlier_withholding);
                Outcome::Postponed(reason)
            }
            TurnEnd::Superseded => Outcome::Superseded,
            TurnEnd::CommandFailed
            | TurnEnd::VerifyFailed
            | TurnEnd::Relapsed(_)
            | TurnEnd::NotBack(_) => Outcome::Failed(format!("{end:?}")),
        };

        let hook = &mut self.hooks[id];
        if !hook.is_command_pending {
            hook.owed.clear();
        }
        if !running.is_rollback {
            return self.end_change(id, outcome);
        }

        let result = if hook.is_command_pending {
            Err("it did not pass")
        } else {
            Ok(())
        };
        hook.has_run_rollback = result.is_err() && running.turn.phase() != TurnPhase::Command;
        hook.machine().rolled_back(result, now);
        self.show_target(id);
    }

    fn end_change(&mut self, id: usize, outcome: Outcome) {
        let now = self.instant();
        self.check_outcome(id, &outcome);

        let hook = &mut self.hooks[id];
        end_attempt(&mut hook.reported, hook.index, &outcome);
        hook.machine().applied(outcome, now);
        self.show_target(id);
    }

    fn passes_verify(&self, id: usize) -> bool {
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
        let release = self.hosts[hook.host].release;
        let is_connected = self.is_connected(hook.host);
        let has_other_value = self.deployments[hook.deployment].config.value != hook.wanted.value;

        let services = hook.owed.iter().map(|&owed| {
            let status = if release == Release::Current {
                self.observe_service(owed, running.has_restarted && hook.instance == Some(owed))
            } else {
                self.observe_announcer(owed)
            };
            (self.instances[owed].key.clone(), status)
        });
        Observation {
            is_daemon_down: false,
            is_cluster_down: !is_connected && release == Release::Current,
            has_newer_files: has_other_value
                && is_connected
                && release != Release::Oldest
                && hook.good.is_some(),
            services: services.collect(),
        }
    }

    fn observe_announcer(&self, id: usize) -> ServiceStatus {
        let announcer = &self.instances[id].announcer;
        let host = &self.hosts[self.instances[id].host];
        let state = self.announcer_state(id);

        let announcement = match (announcer.life, state) {
            (Life::Ended(_), _) => Announcement::NotRunning,
            (Life::Stopping { .. }, _) => Announcement::Stopping,
            (_, AnnouncerState::Announced | AnnouncerState::Settling | AnnouncerState::Suspect) => {
                Announcement::Announced
            }
            (_, AnnouncerState::Withdrawn) if host.knows_drain => Announcement::Drained,
            (_, AnnouncerState::Disconnected) if host.release == Release::Current => {
                Announcement::Disconnected
            }
            (Life::Running, _) => Announcement::Absent("not announced".to_owned()),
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
