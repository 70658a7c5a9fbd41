//! Keeps the present expiring keys in force in a hook with an implied guard, whichever release it runs.

use std::sync::Arc;

use oxetcd_rollout::host::deployer::{Comparison, Trial};

use super::Executor;
use crate::hook::install::deploy::{Applier, ApplyError};
use crate::hook::record::state_file::{KnownVersion, UNSETTLED};
use crate::hook::render::prepare::Prepared;

impl Executor {
    /// Returns the digest that identifies the files of `prepared` in a change.
    ///
    /// It stays the same while only expiring keys change, or each of them would make the host try a
    /// failed release again.
    pub(super) fn identify_files(&mut self, prepared: &Prepared) -> String {
        let (Some(release), true) = (&prepared.release, self.applier.plan.refreshes()) else {
            return prepared.digest.clone();
        };

        // No refresh can render files from an unknown release, so new expiring keys are a change then.
        let record = &mut self.applier.record;
        let can_refresh = record.inputs.is_some() || record.has_never_passed();

        let inputs = &release.digests;
        let earlier = record.latest.take().filter(|known| {
            let is_explained = known.rendered == prepared.digest
                || can_refresh && known.inputs.expiring != inputs.expiring;
            known.inputs.has_release_of(inputs) && is_explained
        });
        let version = earlier.map_or_else(|| prepared.digest.clone(), |known| known.version);

        record.latest = Some(KnownVersion {
            inputs: inputs.clone(),
            rendered: prepared.digest.clone(),
            version: version.clone(),
        });
        version
    }

    /// Tells the deployer whether a refresh is owed, and takes the expiring keys out of `comparison`.
    pub(super) fn separate_expiring_keys(
        &mut self,
        prepared: &Prepared,
        comparison: &mut Comparison,
    ) {
        let Some(release) = &prepared.release else {
            return;
        };
        let plan = &self.applier.plan;
        let present = &release.digests;

        let Some(passed) = &self.applier.record.inputs else {
            // The files are from an unknown release, so a rollback could only restore their old facts.
            if !present.expiring.is_empty() && !self.applier.record.has_never_passed() {
                comparison.can_roll_back &= plan.has_written_rollback();
            }
            return;
        };

        let has_expiring_keys = !present.expiring.is_empty() || !passed.expiring.is_empty();
        self.follows_expiring_keys |= has_expiring_keys && plan.refreshes();

        let is_same_release = passed.has_release_of(present);
        let has_other_facts = passed.expiring != present.expiring;
        if is_same_release && has_other_facts {
            comparison.can_roll_back &= plan.has_written_rollback();
        }

        // A reboot empties a tmpfs, of whose files no copy exists. They must not wait for a turn either.
        let has_lost_files = plan.has_lost_volatile_files(&self.applier.record);

        let is_owed =
            plan.refreshes() && !comparison.is_current && (has_other_facts || has_lost_files);
        comparison.is_current |= is_owed && is_same_release;
        self.deployer
            .observe_expiring(is_owed.then(|| present.expiring.clone()));
    }

    /// Runs the steps of a refresh.
    pub(super) async fn run_refresh(&mut self, trial: &mut Trial) -> Result<(), ApplyError> {
        let Some(latest) = self.prepared.clone() else {
            return Ok(());
        };
        let plan = self.applier.to_passed_plan();
        let mut refreshed = self.applier.render_passed_release(&plan, &latest).await?;

        // Accept a newer release that makes no difference, or it would be blamed if the refresh failed.
        let is_alike = refreshed.digest == latest.digest && latest.files.is_ok();
        if let (Some(release), true) = (&latest.release, is_alike && self.has_passed_hook(&latest))
        {
            self.applier.adopt_release(Arc::clone(release));
            self.applier.save_pending_release(release).await;
            refreshed = latest.clone();
        }

        self.applier.record.unsettle_expiring_keys();
        let present_plan = std::mem::replace(&mut self.applier.plan, plan);
        let deferred = self.turn.deferred.replace(latest);
        let digest = refreshed.digest.clone();
        self.prepared = Some(refreshed);

        let result = self.run_steps(trial).await;

        self.prepared = std::mem::replace(&mut self.turn.deferred, deferred);
        self.applier.plan = present_plan;
        if result.is_ok() {
            self.keep_passed(Some(digest));
        }
        result
    }

    /// Puts the present expiring keys into the files that a rollback restores, if those have others.
    pub(super) async fn refresh_rollback_files(&mut self) -> Result<(), ApplyError> {
        let latest = self.targets.borrow().clone();
        let Some(latest) = latest.filter(|latest| latest.hold.is_none()) else {
            return Ok(());
        };
        let (Some(present), Some(passed)) = (&latest.release, &self.applier.record.inputs) else {
            return Ok(());
        };
        if present.digests.expiring == passed.expiring {
            return Ok(());
        }

        let passed = passed.clone();
        let plan = self.applier.to_passed_plan();
        let rendering = self.applier.render_passed_release(&plan, &latest).await;
        let error = match self.choose_for_rollback(rendering).await {
            Err(error) if !error.is_shutdown() => error,
            chosen => return chosen,
        };

        // The failed change may be the reason why a key has expired, so the rollback must not wait for
        // that key. Keep the expiring keys of the failed files, unless the last good ones have them too.
        if passed.expiring == UNSETTLED {
            let Some(installed) = self.applier.installed.clone() else {
                return Err(error);
            };
            let rendering = self.applier.render_release(&plan, passed, &installed).await;
            self.choose_for_rollback(rendering).await?;
        }
        self.print(&format!(
            "rolling back with the expiring keys that are in force: {error}"
        ));
        Ok(())
    }

    /// Checks the files of `rendering`, and makes the rollback restore them.
    async fn choose_for_rollback(
        &mut self,
        rendering: Result<Prepared, ApplyError>,
    ) -> Result<(), ApplyError> {
        let prepared = rendering?;
        let files = prepared.files.clone().map_err(ApplyError::Prepare)?;
        let release = prepared.release.clone();
        // Only run the checks here. The rollback writes the files itself.
        drop(self.applier.write_and_check(prepared).await?);

        self.applier.installed = release;
        self.applier.record.unsettle_expiring_keys();
        self.applier.replace_rollback_contents(&files).await
    }

    /// Returns whether `latest` is rendered by the settings and templates that last passed.
    fn has_passed_hook(&self, latest: &Prepared) -> bool {
        let Applier { plan, record, .. } = &self.applier;
        let inputs = record.inputs.as_ref().zip(latest.release.as_ref());
        !plan.is_untried(record)
            && inputs.is_some_and(|(passed, present)| passed.sources == present.digests.sources)
    }
}
