//! Decides how to repair the drift of a site's service, if the service has no other reason for a turn.
//!
//! The host asks for a turn as usual, so that a drain or a pause still holds the repair back. That turn
//! runs the command only if another instance can take over, or if this one stays down with the restored
//! files. Otherwise the host repairs the files *in place*, which leaves the service's processes alone.
//! A primary has no substitute in this sense, because its restart is a failover.

use std::time::{Duration, Instant};

use super::{Deployer, Task, TrialKind, Update};
use crate::host::{Status, TrialOutcome};

/// The time after a repair within which new drift may be the service's reaction to that repair.
const RECURRENCE_TIME: Duration = Duration::from_secs(30);

/// The number of consecutive recurrences at which a repair neither restarts nor reloads. This ends
/// the loop with a daemon that rewrites its file whenever it has loaded that file.
const RECURRENCES_MAX: u32 = 3;

/// The result of [`Task::RepairInPlace`].
#[derive(Clone, Debug)]
pub enum RepairResult {
    Repaired,
    /// The files are restored, but the service fails its health check.
    Down,
    /// The files cannot be written. Holds the reason.
    Failed(String),
}

#[derive(Debug, Default)]
pub(super) struct DriftRepair {
    /// The result of the repair in place that has run since the cluster's last response.
    result: Option<RepairResult>,
    is_running: bool,
    /// The end of the last repair, unless there has been drift since.
    ended_at: Option<Instant>,
    recurrences: u32,
}

impl DriftRepair {
    /// Counts the repairs after which the drift has soon returned. Call this before each task.
    pub(super) fn observe(&mut self, has_drift: bool, now: Instant) {
        if std::mem::take(&mut self.is_running) {
            self.ended_at = Some(now);
        }

        if has_drift && let Some(ended_at) = self.ended_at.take() {
            let has_recurred = now < ended_at + RECURRENCE_TIME && !self.is_looping();
            self.recurrences = if has_recurred {
                self.recurrences + 1
            } else {
                0
            };
        }
    }

    /// Allows another repair in place, because the cluster has responded again.
    pub(super) fn forget_result(&mut self) {
        self.result = None;
    }

    fn is_looping(&self) -> bool {
        self.recurrences >= RECURRENCES_MAX
    }

    fn begin_in_place(&mut self) -> Task {
        self.is_running = true;
        Task::RepairInPlace {
            may_reload: !self.is_looping(),
        }
    }
}

impl Deployer {
    /// Records the result of [`Task::RepairInPlace`].
    pub fn repaired(&mut self, result: RepairResult, now: Instant) {
        self.drift.result = Some(result.clone());
        match result {
            RepairResult::Repaired => {
                self.repair.owes_command = false;
                self.machine.cancel();
            }
            RepairResult::Down => self.repair.owes_command = true,
            // No change is to blame, so the rollout must not halt.
            RepairResult::Failed(reason) => self.machine.applied(TrialOutcome::Unable(reason), now),
        }
    }

    /// Returns the first task of a turn that the cluster has granted.
    pub(super) fn begin_turn(&mut self) -> Task {
        if !self.needs_only_repair() || !self.machine.has_fresh_turn() {
            return self.begin_trial(TrialKind::Change);
        }

        let queue_status = self.machine.queue_status();
        let terms = queue_status.and_then(|status| status.terms.as_ref());
        let has_substitute =
            terms.is_some_and(|terms| !terms.replaceable.is_empty() && !terms.is_primary);
        let rendering = self.rendering.as_ref();
        let is_futile =
            self.drift.is_looping() || rendering.is_some_and(|(_, files)| files.is_turn_futile);
        let is_down = matches!(self.drift.result, Some(RepairResult::Down));

        if is_down || has_substitute && !is_futile {
            self.drift.is_running = true;
            return self.begin_trial(TrialKind::Change);
        }
        self.drift.begin_in_place()
    }

    /// Returns a repair in place if the host will get no turn, as when the other instances are broken.
    pub(super) fn find_blocked_repair(&mut self) -> Option<Task> {
        let is_waiting = matches!(self.machine.status(), Status::Waiting(_));
        let is_stuck = self.machine.blocker()?.is_stuck && !self.machine.is_drained();

        if is_waiting && is_stuck && self.needs_only_repair() && self.drift.result.is_none() {
            return Some(self.drift.begin_in_place());
        }
        None
    }

    pub(super) fn has_drift(&self) -> bool {
        let rendering = self.rendering.as_ref();
        rendering.is_some_and(|(_, files)| files.update == Update::Drift && !files.is_current)
    }

    /// Returns what the next turn brings to the service.
    pub(super) fn find_update(&self) -> Update {
        let Some((_, files)) = &self.rendering else {
            return Update::Change;
        };

        match files.update {
            Update::Change => Update::Change,
            _ if self.find_owed_restart().is_some() => Update::Restart,
            // The files have been restored while the host was waiting for its turn.
            _ if files.is_current || self.repair.owes_command => Update::Drift,
            update @ (Update::Restart | Update::Drift | Update::Checks) => update,
        }
    }

    fn needs_only_repair(&self) -> bool {
        self.find_update() == Update::Drift
    }
}
