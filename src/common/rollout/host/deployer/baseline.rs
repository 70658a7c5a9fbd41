//! Records the state of the services before a change.
//!
//! Only a lasting fault makes them count as failing. So a failed run of `verify` counts only if the
//! cluster has seen a failure too, or cannot see it. A single crash does not count.

use oxetcd_fleet::rollout::EarlierHealth;

use super::{Deployer, HostFacts, Trial};

impl Deployer {
    pub(super) fn note_baseline(&mut self, trial: &Trial, facts: &HostFacts) {
        if facts.is_command_pending && self.machine.is_resuming() {
            return;
        }

        let granted = &trial.terms.granted;
        let is_up = facts.has_services && !granted.is_degraded;
        let baseline = self.evidence.baseline.get_or_insert_default();

        // After a failed attempt, the service runs that attempt's files, so only the earlier findings count.
        let has_lasting_fault = if facts.is_command_pending {
            baseline.health == EarlierHealth::Failing && !is_up
        } else {
            baseline.restarts = trial.findings.restarts;
            trial.findings.has_hidden_fault || baseline.is_crash_loop() && granted.is_degraded
        };

        baseline.health = if granted.is_down || has_lasting_fault {
            EarlierHealth::Failing
        } else if is_up && !facts.is_command_pending {
            EarlierHealth::Passing
        } else {
            EarlierHealth::Unknown
        };
    }

    /// Corrects the baseline by a run of `verify`, because the failed instances may have recovered,
    /// or belong to other services. No run can refute a crash loop or a hidden fault, which pass it.
    pub(super) fn note_probe(&mut self, trial: &Trial) {
        if let Some(baseline) = &mut self.evidence.baseline
            && trial.terms.granted.is_degraded
            && !baseline.is_crash_loop()
            && !trial.findings.has_hidden_fault
        {
            baseline.health = match trial.findings.passes {
                Some(true) => EarlierHealth::Passing,
                Some(false) => EarlierHealth::Failing,
                None => baseline.health,
            };
        }
    }

    /// Returns whether a site's service was failing before the change, so that a rollback would repair nothing.
    pub(super) fn had_failing_files(&self, trial: &Trial) -> bool {
        let baseline = self.evidence.baseline.unwrap_or_default();
        let granted = &trial.terms.granted;

        // Leave the retry of an undo to the leader, which allows the rollback once no other instance is healthy.
        granted.is_repair && !granted.forbids_rollback && baseline.health != EarlierHealth::Passing
    }
}
