//! Tracks one service during a rollout turn, to distinguish a crash from a restart or a deliberate
//! stop.

use std::collections::BTreeSet;
use std::time::Duration;

use super::TurnPhase;
use super::inputs::{AffectedService, AnnouncementState, ServiceStatus, StopRequest, UnitProgress};
use crate::coordinator::rules::Rule;

/// How long a turn waits for a stopped announcer to restart. It exceeds the `RestartSec` of
/// `etcd-announce@.service`.
const RESTART_GRACE: Duration = Duration::from_secs(7);

/// The time after a hook's command ends during which a service's exit is attributed to a signal
/// from that command.
///
/// Such an exit counts as deliberate, so the turn does not wait for the service to return. This
/// heuristic is used only if systemd does not report why the service stopped.
const SIGNAL_DELAY: Duration = Duration::from_millis(500);

/// The time to wait for another host to take over when the only instance of a service has died.
const TAKEOVER_GRACE: Duration = Duration::from_secs(15);

/// A service, and what has happened to it in this turn.
#[derive(Debug)]
pub(super) struct TrackedService {
    pub(super) planned: AffectedService,
    pub(super) status: ServiceStatus,
    /// The IDs of all announcer processes seen so far, used to detect a restart. Keeping only the
    /// last ID is not enough, because a killed announcer's status can reappear later.
    runs: BTreeSet<String>,
    /// Whether a new announcer process has started since the hook's command began.
    has_started: bool,
    /// The time for which the service's announcer has been seen running since the hook's command
    /// ended.
    running_for: Duration,
    stopped_for: Duration,
    /// The time since the service first died in this turn. A restart does not reset this time, so a
    /// service in a crash loop still counts as dead.
    dead_for: Option<Duration>,
}

/// A service's progress towards being announced again after a change.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReturnProgress {
    /// The service is announced again, or is not expected back.
    Complete,
    /// The service is stopping, may be about to restart, or is waiting for load balancers to add
    /// it. These states end by themselves, so no timeout applies.
    Settling,
    /// The service is not announced. The string describes the state of its announcer.
    Missing(String),
}

impl TrackedService {
    pub(super) fn new(planned: AffectedService) -> Self {
        Self {
            planned,
            status: ServiceStatus {
                announcement: AnnouncementState::Announced,
                ..ServiceStatus::default()
            },
            runs: BTreeSet::new(),
            has_started: false,
            running_for: Duration::ZERO,
            stopped_for: Duration::ZERO,
            dead_for: None,
        }
    }

    /// Records the service's latest status. `elapsed` is the time since the previous update, not
    /// counting periods in which the turn's timeouts were paused.
    pub(super) fn update(&mut self, status: ServiceStatus, phase: TurnPhase, elapsed: Duration) {
        let previous = std::mem::replace(&mut self.status, status);
        self.runs.extend(previous.run.clone());
        if matches!(phase, TurnPhase::Withdrawing | TurnPhase::Replacing) {
            return;
        }

        let is_new_run = match &self.status.run {
            Some(run) if !self.runs.is_empty() => !self.runs.contains(run),
            _ => !is_running(&previous) && is_running(&self.status),
        };
        let was_replaced = self.has_started && is_new_run && previous.stop.is_none();
        self.has_started |= is_new_run;
        if phase == TurnPhase::Command {
            return;
        }

        if is_running(&self.status) {
            self.running_for += elapsed;
        }
        if self.status.announcement == AnnouncementState::NotRunning
            && self.status.unit != UnitProgress::Starting
        {
            self.stopped_for += elapsed;
        } else {
            self.stopped_for = Duration::ZERO;
        }

        if let Some(dead_for) = &mut self.dead_for {
            *dead_for += elapsed;
        } else if self.is_dying(phase, was_replaced) && Rule::DeathFailsTurn.applies() {
            self.dead_for = Some(Duration::ZERO);
        }
    }

    /// Returns whether the latest status shows that the service has exited without a stop request.
    fn is_dying(&self, phase: TurnPhase, was_replaced: bool) -> bool {
        let is_stop_requested = self.status.stop == Some(StopRequest::Stop);

        match self.status.unit {
            // Count the exit as a crash, unless the service's announcer reports a stop request.
            // Ignore that report if the announcer started before the hook's command, because it
            // then describes an earlier stop.
            UnitProgress::Died => !(is_stop_requested && self.has_started),
            // Ignore a failure during a requested stop, because a process may exit with an error when told to stop.
            UnitProgress::Failed => {
                self.status.announcement == AnnouncementState::NotRunning && !is_stop_requested
            }
            // A restart was requested, yet the unit is stopped. It must have started and exited
            // again, so count the service as dead. The unit shows as `Stopped` instead of `Died`
            // because, after a clean exit, systemd forgets that the unit had started.
            UnitProgress::Stopped if self.status.stop == Some(StopRequest::Restart) => true,
            UnitProgress::Starting | UnitProgress::Running => false,
            // The unit's state does not show whether the service has crashed. Assume a crash if the
            // service's announcer has exited or restarted although no stop was requested.
            UnitProgress::Unknown | UnitProgress::Stopped => {
                let has_ended =
                    self.has_started && !is_running(&self.status) && self.status.stop.is_none();
                // This is weak evidence, because an announcer can also restart while its service is
                // healthy. Ignore it until `verify` has passed (the `Returning` phase).
                phase == TurnPhase::Returning && (has_ended || was_replaced)
            }
        }
    }

    /// Returns whether the service has died without being taken over by another host. Returns false
    /// during the grace period in which a takeover may still happen.
    pub(super) fn is_lost(&self, timeout: Duration) -> bool {
        let Some(dead_for) = self.dead_for else {
            return false;
        };

        let may_be_taken_over =
            !self.planned.is_replaceable && dead_for < TAKEOVER_GRACE.min(timeout);
        !self.status.is_taken_over && !may_be_taken_over
    }

    /// Returns whether the service's key may still exist.
    pub(super) fn may_be_announced(&self) -> bool {
        matches!(
            self.status.announcement,
            AnnouncementState::Announced | AnnouncementState::Disconnected
        )
    }

    pub(super) fn lacks_announcer(&self) -> bool {
        self.status.announcement == AnnouncementState::NotRunning
            && self.status.unit != UnitProgress::Starting
            && self.rate_return() == ReturnProgress::Settling
    }

    pub(super) fn rate_return(&self) -> ReturnProgress {
        let missing = |status: &str| ReturnProgress::Missing(status.to_owned());

        match &self.status.announcement {
            _ if self.status.is_taken_over => ReturnProgress::Complete,
            _ if self.dead_for.is_some() => missing("down, because its service has died"),
            AnnouncementState::Announced if self.status.is_settling => ReturnProgress::Settling,
            AnnouncementState::Announced | AnnouncementState::Drained => ReturnProgress::Complete,
            AnnouncementState::Absent(status) => missing(status),
            AnnouncementState::Disconnected => missing("waiting for the cluster"),
            AnnouncementState::Stopping
                if self.has_started && self.status.stop != Some(StopRequest::Stop) =>
            {
                missing("stopping again")
            }
            AnnouncementState::Stopping => ReturnProgress::Settling,
            AnnouncementState::NotRunning if self.status.unit == UnitProgress::Starting => {
                missing("waiting for the start of its unit")
            }
            AnnouncementState::NotRunning if self.stopped_for < RESTART_GRACE => {
                ReturnProgress::Settling
            }
            AnnouncementState::NotRunning if self.may_stay_stopped() => ReturnProgress::Complete,
            AnnouncementState::NotRunning => missing("not running"),
        }
    }

    /// Returns whether the service was stopped deliberately.
    fn may_stay_stopped(&self) -> bool {
        if !Rule::DeathFailsTurn.applies() {
            return true;
        }

        match self.status.stop {
            Some(StopRequest::Stop) => true,
            Some(StopRequest::Restart) => false,
            // systemd gave no reason for the stop. Assume that the hook's command stopped the
            // service on purpose if both of these hold:
            //
            // - The service has not restarted since the command began.
            // - The service outlived the command by at most `SIGNAL_DELAY`.
            None => !self.has_started && self.running_for <= SIGNAL_DELAY,
        }
    }
}

fn is_running(status: &ServiceStatus) -> bool {
    !matches!(
        status.announcement,
        AnnouncementState::NotRunning | AnnouncementState::Stopping
    )
}
