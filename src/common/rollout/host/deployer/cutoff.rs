//! Decides whether a change is to blame for the loss of contact that has ended its turn.
//!
//! The host rolls back, and reports a failure only if that restores contact. Otherwise it tries again
//! once contact is back. It keeps its turn meanwhile, because the change may have closed a port in a
//! way that no rollback reverses. A change that loses contact in its second turn too is blamed.

use std::time::Instant;

use oxetcd_fleet::contact::ContactSurvey;
use oxetcd_fleet::rollout::View;

use super::{Deployer, HostFacts, Trial};
use crate::host::Status;
use crate::host::contact::{ContactCheck, ContactPath, ContactVerdict};

/// A loss of contact whose cause is not known yet.
#[derive(Debug)]
pub(super) struct Cutoff {
    pub(super) path: ContactPath,
    /// The version of the keys that the turn was applying.
    pub(super) view: View,
    /// Whether a rollback has run its command without restoring contact.
    has_outlasted_rollback: bool,
}

impl Cutoff {
    /// Returns why the host waits, and how to end the wait.
    pub(super) fn explain(&self) -> String {
        let alternative = match self.path {
            ContactPath::Inbound(_) => " (or run `etcdctl host forget` for workers that are gone)",
            ContactPath::Outbound(_) => "",
        };
        format!(
            "{}, even after the rollback; undo the change if it is the cause, then repair the network or the firewall{alternative}, and the host continues",
            self.path.describe_loss()
        )
    }
}

impl Deployer {
    /// Returns the loss of contact that the host is waiting out, once no file remains to be rolled back.
    pub(super) fn find_lasting_cutoff(&self) -> Option<&Cutoff> {
        let cutoff = self.cutoff.as_ref()?;
        if cutoff.has_outlasted_rollback || self.machine.is_undone() {
            Some(cutoff)
        } else {
            None
        }
    }

    /// Continues the check of a change that a restart has interrupted. Resuming that change needs
    /// the cluster, so a host that it has cut off would otherwise keep it for good.
    pub fn resume_contact_check(&mut self, check: ContactCheck) {
        if self.settings.definition.rolls_back {
            self.interrupted_check = Some(check);
        }
    }

    /// Returns whether the host tests new connections instead of sleeping.
    pub(super) fn needs_survey(&self, facts: &HostFacts) -> bool {
        if self.interrupted_check.is_some() && self.machine.is_interrupted() {
            return facts.has_outage || matches!(self.machine.status(), Status::Unreachable(_));
        }
        self.cutoff.is_some()
    }

    /// Records the result of [`Task::SurveyContact`](super::Task::SurveyContact), which is `None` if
    /// the local daemon has not responded. Returns whether the wait for contact has ended.
    pub fn surveyed(&mut self, survey: Option<&ContactSurvey>, now: Instant) -> bool {
        let is_lasting = self.find_lasting_cutoff().is_some();
        let Some(cutoff) = self.cutoff.take() else {
            self.judge_interrupted(survey, now);
            return false;
        };

        // Excuse a change only once, because two turns hardly lose contact by coincidence.
        let excused = self.history.excused.as_ref();
        let is_repeated = excused.is_some_and(|view| view.is_like(&cutoff.view));

        let is_over = survey.is_some_and(|survey| !cutoff.path.is_missing(survey));
        let latest = self.rendering.as_ref().map(|(view, _)| view);
        let has_other_keys = latest.is_some_and(|view| !view.is_like(&cutoff.view));
        let ends_wait = is_over || has_other_keys;

        if is_repeated && (ends_wait || is_lasting) {
            self.machine.uphold_failure();
        } else if ends_wait {
            self.machine.dismiss_failure();
            self.history.excused = Some(cutoff.view);
        } else {
            self.cutoff = Some(cutoff);
        }
        self.cutoff.is_none()
    }

    /// Opens the question of blame, after a change has failed with the loss of `path`.
    pub(super) fn begin_cutoff(&mut self, path: ContactPath) {
        if self.settings.definition.rolls_back
            && let Some((view, _)) = &self.rendering
        {
            let view = view.clone();
            self.doubt_change(path, view);
        }
    }

    fn judge_interrupted(&mut self, survey: Option<&ContactSurvey>, now: Instant) {
        let (Some(check), Some(survey)) = (&mut self.interrupted_check, survey) else {
            return;
        };

        check.observe(survey, now);
        let verdict = check.judge(now);
        if let ContactVerdict::Lost(path) = verdict
            && let Some(view) = self.machine.fail_interrupted(path.describe_loss())
        {
            self.doubt_change(path, view);
        }
    }

    fn doubt_change(&mut self, path: ContactPath, view: View) {
        self.machine.doubt_failure();
        self.cutoff = Some(Cutoff {
            path,
            view,
            has_outlasted_rollback: false,
        });
    }

    /// Blames the change if `rollback` has restored contact, even if it has failed in another respect.
    pub(super) fn judge_cutoff(&mut self, rollback: &Trial) {
        let Some(cutoff) = &mut self.cutoff else {
            return;
        };

        if rollback.findings.has_regained_contact && !cutoff.has_outlasted_rollback {
            self.cutoff = None;
            self.machine.uphold_failure();
        } else {
            cutoff.has_outlasted_rollback |= rollback.findings.is_after_command;
        }
    }

    /// Keeps a stopping hook from leaving a doubtful failure on disk, which its next start would report.
    pub(super) fn end_cutoff_at_stop(&mut self, facts: &HostFacts) {
        let has_rolled_back = self.cutoff.is_some() && !facts.is_command_pending;
        if facts.stop.is_some() && has_rolled_back {
            self.cutoff = None;
            self.machine.dismiss_failure();
        }
    }
}
