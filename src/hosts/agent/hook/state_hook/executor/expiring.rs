//! Keeps the newest expiring keys in force, whichever release the host runs.

use oxetcd_rollout::host::deployer::{Comparison, Trial};
use oxetcd_rollout::host::release::{Decision, Wanted};

use super::Executor;
use crate::hook::install::deploy::{Applier, ApplyError};
use crate::hook::process::command::Outcome;
use crate::hook::render::prepare::Prepared;

impl Executor {
    /// Decides whether `prepared` needs a turn, a refresh or both.
    pub(super) fn decide(&mut self, prepared: &Prepared, comparison: Comparison) -> Decision {
        let Some(basis) = &prepared.basis else {
            return Decision {
                version: prepared.digest.clone(),
                comparison,
                refresh: None,
                has_replacement: false,
            };
        };

        let Applier {
            plan, record, keys, ..
        } = &mut self.applier;
        let wanted = Wanted {
            inputs: &basis.digests,
            rendered: &prepared.digest,
            facts: &keys.digest_facts(&record.ledger).unwrap_or_default(),
            replacements: &keys.digest_replacements(&record.ledger).unwrap_or_default(),
            comparison,
            has_never_passed: record.has_never_passed(),
            has_failed: self.deployer.machine().has_failed(),
            has_lost_files: plan.has_lost_volatile_files(record),
        };

        let passed = record.ledger.passed.as_ref();
        let has_facts =
            passed.is_some_and(|passed| !passed.expiring.is_empty() || !wanted.facts.is_empty());
        self.follows_expiring_keys |= has_facts && plan.refreshes();

        let mut decision = record.ledger.decide(&wanted, plan.turn_scope());
        decision.has_replacement |= record
            .ledger
            .lacks_former_fact(|key| basis.release.has_key(key));
        decision
    }

    /// Runs the steps of a refresh.
    pub(super) async fn run_refresh(&mut self, trial: &mut Trial) -> Result<(), ApplyError> {
        let Some(latest) = self.prepared.clone() else {
            return Ok(());
        };
        let plan = self.applier.to_passed_plan();
        let mut refreshed = self.applier.render_passed_release(&latest).await?;

        // Accept a newer release that makes no difference, or it would be blamed if the refresh failed.
        let is_alike = refreshed.digest == latest.digest && latest.files.is_ok();
        if let (Some(basis), true) = (&latest.basis, is_alike && self.has_passed_hook(&latest)) {
            self.applier.adopt_release(&basis.release);
            refreshed = latest.clone();
        }

        // Lost files return with the facts that have passed, and still need the command.
        let Applier {
            plan: present,
            record,
            ..
        } = &mut self.applier;
        record.ledger.has_untried_facts |= present.has_lost_volatile_files(record);

        let runs_good_files = !record.is_command_pending && !record.ledger.has_untried_facts;

        let present_plan = std::mem::replace(&mut self.applier.plan, plan);
        let deferred = self.turn.deferred.replace(latest);
        let digest = refreshed.digest.clone();
        self.prepared = Some(refreshed);

        let result = self.run_steps(trial).await;
        let is_rejected = matches!(result, Err(ApplyError::Command(_, Outcome::Rejected(_))));
        if is_rejected && runs_good_files && self.applier.plan.rolls_back {
            let restored = Box::pin(self.restore_loaded_files()).await;
            self.applier.warn_on_error(restored);
        }

        self.prepared = std::mem::replace(&mut self.turn.deferred, deferred);
        self.applier.plan = present_plan;
        if result.is_ok() {
            self.keep_passed(Some(digest));
        }
        result
    }

    /// Restores the files that the service still runs after it has rejected a reload, or it could not start
    /// again. That takes the service back to no older fact, and the refresh stays owed.
    async fn restore_loaded_files(&mut self) -> Result<(), ApplyError> {
        self.applier.restore().await?;
        self.applier.record.end_command();
        self.applier.record.ledger.has_untried_facts = false;
        self.applier.save().await
    }

    /// Puts the newest facts into the last good files, before those are restored.
    pub(super) async fn renew_good_files(&mut self) -> Result<(), ApplyError> {
        let latest = self.targets.borrow().clone();
        let latest = latest.filter(|latest| latest.hold.is_none());
        Box::pin(self.applier.renew_good_files(latest.as_ref())).await
    }

    /// Returns whether `latest` is rendered by the settings and templates that last passed.
    fn has_passed_hook(&self, latest: &Prepared) -> bool {
        let Applier { plan, record, .. } = &self.applier;
        let inputs = record.ledger.passed.as_ref().zip(latest.basis.as_ref());
        !plan.is_untried(record)
            && inputs.is_some_and(|(passed, present)| passed.sources == present.digests.sources)
    }
}
