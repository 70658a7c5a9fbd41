//! Puts changed expiring keys in force without a turn.
//!
//! An expiring key states a present fact, such as who the primary is, and is no release. A *refresh*
//! renders the permanent keys that last passed here with the present expiring keys. It leaves the
//! [`Machine`](crate::host::Machine) alone, so it also runs while a change is waiting, halted or rolled back.
//!
//! A change that is running takes in new expiring keys by beginning again. [`Interruptions`] keeps
//! frequent ones from postponing its verdict forever.

use std::time::{Duration, Instant};

use super::trial::Interruptions;
use super::{Deployer, Fault, FaultKind, HostFacts, Task, Trial, TrialKind};
use crate::host::Status;
use crate::host::timer::RetryTimer;

#[derive(Debug, Default)]
pub(super) struct Refresh {
    /// The digest of the present expiring keys, unless they are in force.
    owed: Option<String>,
    retry: RetryTimer,
    /// The reason why the last refresh with those keys has failed.
    failure: Option<String>,
    /// Whether the machine has had no chance to act since the last refresh.
    pub(super) has_just_run: bool,
}

impl Refresh {
    pub(super) fn is_owed(&self) -> bool {
        self.owed.is_some()
    }

    pub(super) fn find_failure(&self) -> Option<&String> {
        self.failure.as_ref()
    }

    /// Returns the hook's status, given that of its permanent keys.
    pub(super) fn to_status(&self, status: Status) -> Status {
        match &self.failure {
            Some(reason) => Status::Failed(reason.clone()),
            None if self.is_owed() && status == Status::UpToDate => Status::Changing,
            None => status,
        }
    }

    pub(super) fn retry_now(&mut self) {
        self.retry = RetryTimer::default();
    }
}

impl Deployer {
    /// Sets the digest of the present expiring keys, or `None` if they are in force. Call this before
    /// [`Self::observe`].
    pub fn observe_expiring(&mut self, owed: Option<String>) {
        if self.refresh.owed == owed {
            return;
        }

        // No refresh runs beside a failed change, so its next attempt has to bring the keys.
        if owed.is_some() {
            self.machine.hasten_recovery();
        }
        self.refresh = Refresh {
            owed,
            has_just_run: self.refresh.has_just_run,
            ..Refresh::default()
        };
    }

    /// Returns whether the service runs the latest expiring keys, whatever its permanent keys await.
    pub fn has_refreshed(&self) -> bool {
        !self.refresh.is_owed() && self.machine.is_between_changes()
    }

    pub(super) fn is_refresh_due(
        &self,
        facts: &HostFacts,
        now: Instant,
        wake: &mut Option<Instant>,
    ) -> bool {
        let may_act = facts.stop.is_none() && !facts.lacks_claims && !self.is_held;
        may_act
            && self.refresh.is_owed()
            && self.machine.is_between_changes()
            && self.clearance().wait.is_none()
            && self.refresh.retry.is_due(now, wake)
    }

    pub(super) fn begin_refresh(&mut self) -> Task {
        self.refresh.has_just_run = true;
        self.begin_trial(TrialKind::Refresh)
    }

    pub(super) fn finish_refresh(&mut self, result: Result<(), Fault>, now: Instant) {
        let failure = match result {
            Ok(()) => {
                self.refresh.owed = None;
                None
            }
            Err(fault) if fault.kind == FaultKind::Superseded => return,
            Err(fault) => {
                self.refresh.retry.back_off(now);
                Some(fault.reason)
            }
        };

        // A host whose refresh fails does not report its keys as applied.
        if failure.is_some() != self.refresh.failure.is_some() {
            self.machine.repeat(now);
        }
        self.refresh.failure = failure;
    }

    /// Records that newer keys have ended the change `trial`.
    pub(super) fn note_interruption(&mut self, trial: &Trial, now: Instant) {
        let Some((view, _)) = &self.rendering else {
            return;
        };

        let earlier = self.history.interruptions.take();
        let mut known = earlier
            .filter(|earlier| earlier.view.is_like(view))
            .unwrap_or_else(|| Interruptions {
                view: view.clone(),
                failing_since: None,
                holding_since: None,
                ended_at: now,
            });

        known.ended_at = now;
        if let Some(start) = trial.findings.holding_since {
            known.holding_since.get_or_insert(start);
            known.failing_since = None;
        } else {
            known.failing_since.get_or_insert(now);
        }
        self.history.interruptions = Some(known);
    }

    /// Counts the interrupted attempts at the same change towards the hold and the time limit of `trial`.
    pub(super) fn continue_interrupted(&self, trial: &mut Trial) {
        let (Some(known), Some((view, _))) = (&self.history.interruptions, &self.rendering) else {
            return;
        };
        if !known.view.is_like(view) {
            return;
        }

        let elapsed = |start: Instant| known.ended_at.saturating_duration_since(start);
        let held = known.holding_since.map_or(Duration::ZERO, elapsed);
        trial.terms.hold = trial.terms.hold.saturating_sub(held);

        let limit = self.settings.definition.limits.verify;
        trial.terms.is_overdue = known
            .failing_since
            .is_some_and(|start| elapsed(start) >= limit);
    }
}
