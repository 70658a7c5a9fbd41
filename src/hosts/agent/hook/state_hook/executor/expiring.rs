//! Keeps the present expiring keys in force in a hook with an implied guard, whichever release it runs.

use std::sync::Arc;

use oxetcd_hookfile::wanted::Rendered;
use oxetcd_rollout::host::deployer::{Comparison, Trial};

use super::Executor;
use crate::hook::install::deploy::{Applier, ApplyError};
use crate::hook::keys::rewind::{Expiring, read_past};
use crate::hook::plan::state::{FilePlan, StatePlan};
use crate::hook::record::release::Release;
use crate::hook::record::state_file::{InputDigests, KnownVersion, UNSETTLED};
use crate::hook::render::prepare::{Prepared, look_up_host, prepare};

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
        let plan = self.to_passed_plan();
        let mut refreshed = self.render_passed_release(&plan, &latest).await?;

        // Accept a newer release that makes no difference, or it would be blamed if the refresh failed.
        let is_alike = refreshed.digest == latest.digest && latest.files.is_ok();
        if let (Some(release), true) = (&latest.release, is_alike && self.has_passed_hook(&latest))
        {
            self.applier.keep_release(Arc::clone(release)).await;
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

        let has_newer_in_force = passed.expiring == UNSETTLED;
        match self.render_rollback_files(&latest).await {
            Ok(files) => {
                self.applier.record.unsettle_expiring_keys();
                self.applier.replace_rollback_contents(&files).await
            }
            Err(error) if has_newer_in_force || error.is_shutdown() => Err(error),
            // The failed change may be the reason why a key has expired, so the rollback must not wait
            // for that key. The last good files have the same expiring keys as the failed ones.
            Err(error) => {
                self.print(&format!(
                    "rolling back with the expiring keys that are in force: {error}"
                ));
                Ok(())
            }
        }
    }

    /// Renders and checks the release that last passed with the expiring keys of `latest`.
    async fn render_rollback_files(
        &mut self,
        latest: &Prepared,
    ) -> Result<Vec<Rendered>, ApplyError> {
        let plan = self.to_passed_plan();
        let refreshed = self.render_passed_release(&plan, latest).await?;
        let files = refreshed.files.clone().map_err(ApplyError::Prepare)?;
        // Only run the checks here. The rollback writes the files itself.
        drop(self.applier.write_and_check(refreshed).await?);
        Ok(files)
    }

    /// Returns whether `latest` is rendered by the settings and templates that last passed.
    fn has_passed_hook(&self, latest: &Prepared) -> bool {
        let Applier { plan, record, .. } = &self.applier;
        let inputs = record.inputs.as_ref().zip(latest.release.as_ref());
        !plan.is_untried(record)
            && inputs.is_some_and(|(passed, present)| passed.sources == present.digests.sources)
    }

    /// Returns the plan of the hook's version that last passed, without its turns.
    fn to_passed_plan(&self) -> Arc<StatePlan> {
        let present = &self.applier.plan;
        let mut plan = StatePlan::clone(
            present
                .find_previous(&self.applier.record)
                .unwrap_or(present),
        );
        plan.at_once = None;
        plan.rolls_back = present.rolls_back;
        plan.implied.clone_from(&present.implied);
        plan.host = present.host.clone();
        Arc::new(plan)
    }

    /// Renders the release that last passed with the expiring keys of `latest`.
    async fn render_passed_release(
        &mut self,
        plan: &Arc<StatePlan>,
        latest: &Prepared,
    ) -> Result<Prepared, ApplyError> {
        let (Some(present), Some(passed)) = (&latest.release, self.applier.record.inputs.clone())
        else {
            return Ok(latest.clone());
        };
        if passed.has_release_of(&present.digests) {
            return Ok(latest.clone());
        }

        let release = self.find_passed_release(plan, &passed).await.ok_or_else(|| {
            ApplyError::Held(String::from(
                "the keys that last passed here can no longer be read; correct or undo the newer change",
            ))
        })?;
        let mut tree = present.tree.with_permanent_keys_of(&release.tree);
        // Keep the index, because the newer permanent keys are not applied.
        tree.index = self.applier.record.index.min(tree.index);
        let tree = Arc::new(tree);

        let client = &self.applier.client;
        let rendering_plan = Arc::new(release.to_rendering_plan(plan));
        // Ignore a failed lookup of the host's name, because `prepare` reports it.
        let _ = look_up_host(&rendering_plan, &tree, client).await;
        let mut prepared = prepare(Arc::clone(&rendering_plan), Arc::clone(&tree), Ok(())).await;
        Box::pin(prepared.consult(&rendering_plan, &tree, client)).await;
        self.applier.runner.output.learn_secrets(&prepared.secrets);

        // Leave out the items that an edit of a local hook has added. A copied tree may gain files.
        if let Ok(files) = &mut prepared.files {
            let record = &self.applier.record;
            files.retain(|file| {
                let item = plan.find_exact_item(&file.dest);
                record.has_written(&file.dest) || item.is_none_or(FilePlan::is_absent)
            });
        }

        // Keep the items that such an edit has dropped. A copied tree loses the files of expired keys.
        prepared.removals.is_deferred = true;
        prepared.removals.prunes_trees = !latest.removals.is_deferred;
        prepared.release = Some(Arc::new(Release {
            digests: InputDigests {
                expiring: present.digests.expiring.clone(),
                ..passed
            },
            ..Release::clone(&release)
        }));
        Ok(prepared)
    }

    /// Finds the release with these digests in memory, in the state directory or in the cluster's history.
    async fn find_passed_release(
        &mut self,
        plan: &StatePlan,
        digests: &InputDigests,
    ) -> Option<Arc<Release>> {
        let applier = &mut self.applier;
        if applier.release.is_none() {
            let tree = match Release::load_keys(plan, digests) {
                Some(saved) => saved,
                None => {
                    let wanted = digests.to_view(applier.record.index);
                    let subjects = plan.watched_subjects();
                    let reading = read_past(&applier.client, &subjects, &wanted, Expiring::Present);
                    Box::pin(reading).await?
                }
            };
            applier.release = Some(Arc::new(Release {
                digests: digests.clone(),
                tree,
                templates: applier.record.templates.clone(),
            }));
        }
        applier.release.clone()
    }
}
