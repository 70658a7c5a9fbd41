//! Makes a balancer's installed files list the present instances, and reloads its service.
//!
//! This takes neither a turn nor the host's lock for commands, because the turn of a backend on the
//! same host may be waiting for it.

use std::ffi::OsString;
use std::sync::Arc;

use tokio::sync::watch;

use oxetcd_hookfile::render::PrepareError;
use oxetcd_hookfile::wanted::{Rendered, to_digests};

use super::{Balancer, Installed};
use crate::hook::install::deploy::process::TurnProcess;
use crate::hook::install::deploy::{Applier, ApplyError, in_thread};
use crate::hook::keys::instances::Instances;
use crate::hook::output::write_new;
use crate::hook::plan::state::StatePlan;
use crate::hook::process::shutdown::Stage;
use crate::hook::record::good::FileSet;
use crate::hook::record::release::{Basis, Release};
use crate::hook::record::site::BackendLists;
use crate::hook::record::unchecked::{UncheckedFiles, restore_old_files};
use crate::hook::render::prepare::Prepared;

impl Applier {
    /// Follows the instances if that is due. Returns whether the recorded lists have changed.
    ///
    /// Neither the hook's check nor its command may be running, and no new content may be staged.
    pub(crate) async fn follow_backends(&mut self) -> bool {
        self.follow_before(Stage::Stopping).await
    }

    /// Follows the instances until `task` has ended, and returns the task's result.
    pub(crate) async fn follow_during<T>(&mut self, task: impl Future<Output = T>) -> T {
        let (has_ended, mut end) = watch::channel(false);
        let running = async {
            let result = task.await;
            has_ended.send_replace(true);
            result
        };
        let following = async {
            loop {
                tokio::select! {
                    biased;
                    _ = end.changed() => return,
                    () = Balancer::wait(self.balancer.as_ref()) => {}
                }
                // A stopping hook follows too, because its next version must wait for the task.
                self.follow_before(Stage::Terminating).await;
            }
        };
        tokio::join!(running, following).0
    }

    async fn follow_before(&mut self, last_stage: Stage) -> bool {
        let Some(mut instances) = self.balancer.as_mut().and_then(Balancer::take_due) else {
            return false;
        };
        if *self.stage.borrow() >= last_stage {
            return false;
        }

        let before = self.record.clone();
        let result = Box::pin(self.follow(&mut instances)).await;
        let result = result.map_err(|error| {
            self.log(&format!("cannot follow the backends: {error}"));
            let output = &self.runner.output;
            Box::new(self.plan.explain(&error, output, self.record.index))
        });
        if let Some(balancer) = &mut self.balancer {
            match result {
                Ok(true) => balancer.confirm(instances),
                Ok(false) => {}
                Err(failure) => balancer.fail(*failure),
            }
        }

        if self.record != before {
            let updated = Box::pin(self.update_good_files()).await;
            self.warn_on_error(updated.and(self.save().await));
        }
        self.record.site.backends != before.site.backends
    }

    pub(crate) fn note_installed(&mut self, installed: Installed) {
        if let Some(balancer) = &mut self.balancer {
            balancer.install(installed);
        }
    }

    /// Renders a balancer's edit again with the recorded instances, which may have changed since.
    pub(crate) async fn refresh_backends(&self, prepared: &mut Prepared) {
        let basis = prepared.basis.as_ref();
        let Some(Basis { release, .. }) = basis
            .map(Arc::as_ref)
            .filter(|basis| basis.release.lists_instances())
        else {
            return;
        };
        if matches!(&prepared.files, Err(error) if matches!(**error, PrepareError::Claim(_))) {
            return;
        }

        let files = Box::pin(release.render_paths(&self.plan, &self.record.site.backends)).await;
        prepared.files = files.map_err(Arc::new);
    }

    /// Returns why an edit cannot be rendered yet, if one of its backends has never had an instance.
    pub(crate) fn find_backend_wait(&self) -> Option<String> {
        let service = self.record.site.find_unseen(self.plan.hook.backends())?;
        Some(format!("the service {service} has no healthy instance yet"))
    }

    /// Returns whether the service now uses `instances`.
    async fn follow(&mut self, instances: &mut Instances) -> Result<bool, ApplyError> {
        let Some(balancer) = &mut self.balancer else {
            return Ok(false);
        };
        if instances.is_partial {
            return Err(ApplyError::Postponed(String::from(
                "this host may not read all instances; apply the site",
            )));
        }

        // A rebuilt cluster lacks the instances of workers until an apply gives them their rights.
        let clusters = balancer.cluster.as_ref().zip(instances.cluster.as_ref());
        if clusters.is_some_and(|(known, found)| known != found) {
            let reason = "the cluster was replaced; apply the site";
            return Err(ApplyError::Postponed(reason.to_owned()));
        }
        balancer
            .bridge_clusters(instances, &mut self.record.site)
            .await;

        let mut services = self.plan.hook.backends().to_vec();
        if let Some(passed) = &balancer.passed {
            services.extend_from_slice(passed.hook.backends());
        }
        let lists = instances.merge(&self.record.site.backends, &services);

        // Record a new service even if the rest fails, because the repairing edit may wait for it.
        for (service, list) in &lists {
            let recorded = self.record.site.backends.entry(service.clone());
            recorded.or_insert_with(|| list.clone());
        }

        let release = match (&balancer.installed, self.record.is_command_pending) {
            (Installed::Unusable, true) => {
                self.record.site.backends = lists;
                return Ok(false);
            }
            (Installed::OnTrial(release), true) => release.clone(),
            _ if balancer.passed.is_none() && self.record.site.inputs.is_some() => {
                let reason = "the saved templates are lost; apply a version that passes";
                return Err(ApplyError::Postponed(reason.to_owned()));
            }
            _ => balancer.passed.clone(),
        };
        let Some(release) = release.filter(|release| release.lists_instances()) else {
            // Only the first turn can change a list that another hook or a person has written.
            let has_foreign_list = mentions_instance(&self.plan, &lists);
            self.record.site.backends = lists;
            return Ok(!has_foreign_list);
        };

        let installed = Arc::new(with_commands_of(&self.plan, &release));
        let present = std::mem::replace(&mut self.plan, installed);
        let result = self.load_lists(&release, lists).await;
        self.plan = present;
        result.map(|()| true)
    }

    async fn load_lists(
        &mut self,
        release: &Release,
        lists: BackendLists,
    ) -> Result<(), ApplyError> {
        let mut files = release
            .render_templates(&self.plan, &lists)
            .await
            .map_err(ApplyError::Prepare)?;

        files.retain(|file| self.record.files.get(&file.dest) != Some(&file.content.to_digest()));
        if files.is_empty() && !self.record.site.owes_reload {
            self.record.site.backends = lists;
            return Ok(());
        }

        // A new file takes the mode and the owner of the old one, so leave a lost file to the repair.
        if let Some(file) = files.iter().find(|file| !file.dest.is_file()) {
            return Err(ApplyError::Postponed(format!(
                "{} is missing",
                file.dest.display()
            )));
        }

        let _lock = self.lock_service().await?;
        self.replace_lists(files).await?;
        self.record.site.backends = lists;

        TurnProcess::reload(self).await?;
        self.record.site.owes_reload = false;
        Ok(())
    }

    /// Installs `files` if they pass the hook's `check`, and records that a reload is owed.
    async fn replace_lists(&mut self, files: Vec<Rendered>) -> Result<(), ApplyError> {
        let digests = to_digests(&files);
        let plan = Arc::clone(&self.plan);
        let installing = in_thread(move || {
            restore_old_files(&plan)?;
            let new = files.iter().map(write_new).collect::<Result<Vec<_>, _>>()?;
            UncheckedFiles::install(plan, &new)
        });

        // Until the commit, an early return or a crash restores the old files.
        let installed = installing.await?;
        self.check_in_place().await?;
        self.record.forget_replaced(&digests);
        self.record.site.owes_reload = true;
        self.save().await?;
        in_thread(move || installed.commit()).await?;

        for dest in digests.keys() {
            self.log(&format!("wrote {} for other backends", dest.display()));
            self.record.writes.forget(dest);
        }
        self.record.files.extend(digests);
        Ok(())
    }

    /// Puts the recorded instances into the last good files, so that a rollback keeps them.
    async fn update_good_files(&mut self) -> Result<(), ApplyError> {
        let Some(release) = self
            .balancer
            .as_ref()
            .and_then(|balancer| balancer.passed.clone())
        else {
            return Ok(());
        };
        let files = release
            .render_templates(&self.plan, &self.record.site.backends)
            .await
            .map_err(ApplyError::Prepare)?;

        if let Some(unsaved) = &mut self.good.unsaved {
            for file in &files {
                unsaved.set_content(file);
            }
        }
        self.on_disk(move |plan, _| FileSet::save_contents(plan, &files))
            .await
    }
}

/// Returns whether a file that the hook is to render already has the host or the endpoint of an instance.
fn mentions_instance(plan: &StatePlan, lists: &BackendLists) -> bool {
    plan.hook.templates.iter().any(|template| {
        if !template.dest.is_file() {
            return false;
        }

        let bytes = std::fs::read(&template.dest).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let mut instances = lists.values().flatten();
        instances.any(|(host, endpoint)| {
            text.contains(endpoint.as_str()) || text.contains(&format!("{host}:"))
        })
    })
}

/// Returns `plan` with the check and the reload of the version in `release`.
fn with_commands_of(plan: &StatePlan, release: &Release) -> StatePlan {
    let mut plan = plan.clone();
    plan.hook = Arc::clone(&release.hook);

    plan.unit_turn = None;

    // Only reload the main unit, because a dead backend gets requests until that is done.
    Arc::make_mut(&mut plan.spec).words = match release.hook.site_unit() {
        Some(unit) => Vec::from(["systemctl", "reload-or-restart", unit].map(OsString::from)),
        None => release.hook.words.iter().map(OsString::from).collect(),
    };
    plan
}
