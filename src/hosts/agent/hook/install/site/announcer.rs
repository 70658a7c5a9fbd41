//! Runs the announcer of a site's service, and stops the hand-written ones that it replaces.
//!
//! The announcer's unit is none of the hook's files. It follows from the installed version of the service,
//! which only a turn changes, and from the host's address, which may change at any time.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use oxetcd_base::access::site_layout::{UNIT_DIRECTORY, instances_prefix, parse_instance_key};
use oxetcd_hookfile::loaded_units::list_named_units;
use oxetcd_hookfile::schema::announcer::{Announcer, HostLocation};
use oxetcd_hookfile::schema::site::is_announcer_path;
use oxetcd_hookfile::site::find_announcer;
use oxetcd_system::host::atomic_file;

use crate::hook::install::deploy::{Applier, ApplyError, in_thread};
use crate::hook::install::units::owned_units::{ANNOUNCER, has_systemd, list_owned_units};
use crate::hook::output::{NewFile, WriteError};
use crate::hook::plan::state::StatePlan;
use crate::hook::record::migrate;
use crate::hook::record::site::AnnouncerUnit;
use crate::hook::record::state_file::RenderRecord;
use crate::systemd::{UnitState, run_systemctl};

impl StatePlan {
    /// Returns whether a change of `dest` concerns only a hand-written announcer, and so needs no command.
    pub(crate) fn is_announcer_file(&self, record: &RenderRecord, dest: &Path) -> bool {
        // A hand-written hook that returns after an undo brings its own announcer back.
        (self.is_service() || record.site.announcer.is_some()) && is_announcer_path(dest)
    }

    /// Returns the names of the services that must be announced after a change.
    pub(crate) fn list_arriving_services(&self) -> Vec<String> {
        match &self.hook.site {
            // The unit's name would also match a hand-written announcer of the same unit.
            Some(site) if site.unit().is_some() => {
                vec![format!("{}.{}.service", site.name, self.name)]
            }
            Some(_) | None => self.named_services().to_vec(),
        }
    }

    /// Returns the names of the services that a turn may take down. `None` means all services.
    pub(crate) fn list_affected_services(&self) -> Option<Vec<String>> {
        let Some(mut names) = self.hook.turn.services.clone() else {
            // A command that names no unit may take anything down.
            let units = list_named_units(&self.hook);
            return (!units.is_empty()).then_some(units);
        };

        // Name a site's instance too, because it may still be announced for an earlier unit.
        if self.hook.site_unit().is_some() {
            names.extend(self.list_arriving_services());
        }
        Some(names)
    }
}

impl RenderRecord {
    /// Keeps the turn from awaiting the return of announcers that it stops, such as `obsolete_units`.
    pub(crate) fn forget_ending_announcements(
        &mut self,
        plan: &StatePlan,
        obsolete_units: &[String],
    ) {
        let services = &mut self.services;
        if let Some(site) = plan.hook.site_name() {
            if obsolete_units
                .iter()
                .any(|unit| unit.starts_with(ANNOUNCER))
            {
                let prefix = instances_prefix(site, &plan.name) + "/";
                services.retain(|service| service.key.starts_with(&prefix));
            }
        } else if self.site.announcer.is_some() {
            services.retain(|service| parse_instance_key(&service.key).is_none());
        }
    }
}

impl Applier {
    /// Starts the announcer of the version that a turn has installed, or stops it if that version has none.
    pub(crate) async fn load_announcer(&mut self, is_rollback: bool) -> Result<(), ApplyError> {
        Box::pin(self.revive_announcers()).await?;

        let plan = Arc::clone(&self.plan);
        let removes_first_version = is_rollback && plan.is_untried(&self.record);
        let wanted = if removes_first_version {
            None
        } else {
            find_announcer(&plan.hook)
        };

        if let Some(obsolete) = self.record.site.find_obsolete_announcer(wanted) {
            Box::pin(self.stop_unit(&obsolete)).await?;
            self.delete_announcer().await?;
        }
        match wanted {
            Some(announcer) => Box::pin(self.start_announcer(announcer)).await,
            None => Ok(()),
        }
    }

    /// Starts or restarts `announcer`, unless it has been started with these settings at this address.
    pub(crate) async fn start_announcer(
        &mut self,
        announcer: &Announcer,
    ) -> Result<(), ApplyError> {
        let host = self.locate_host()?;
        let name = &announcer.name;
        let started = Some(AnnouncerUnit {
            name: name.clone(),
            digest: announcer.to_digest(),
            host: Some(host.clone()),
        });

        if started != self.record.site.announcer && has_systemd() {
            // Record the unit first, so that a rollback after a crash still stops or restarts it.
            self.record.site.announcer.clone_from(&started);
            self.mark_announcer_stale().await;
            self.write_announcer(announcer, &host).await?;

            // `reenable` also reloads systemd, and removes the link from an earlier service unit.
            Box::pin(self.runner.call_systemctl(&["reenable", "--", name])).await?;
            Box::pin(self.runner.call_systemctl(&["restart", "--", name])).await?;
            self.log(&format!("started {name}"));
        }
        self.record.site.announcer = started;
        Ok(())
    }

    /// Brings the started announcer's unit up to date between turns. Only a move of the host restarts it.
    ///
    /// A retry always reloads systemd, because the failed attempt may already have written the file.
    pub(crate) async fn maintain_announcer(&mut self, is_retry: bool) -> Result<(), ApplyError> {
        let plan = Arc::clone(&self.plan);
        let versions = plan.previous.iter().chain([&plan]);
        let mut announcers = versions.filter_map(|version| find_announcer(&version.hook));
        let installed = announcers.find(|announcer| self.record.site.has_started(Some(announcer)));
        let (Some(announcer), true) = (installed, has_systemd()) else {
            return Ok(());
        };

        let host = self.locate_host()?;
        let has_moved = self.find_announced_host() != Some(&host);
        if self.write_announcer(announcer, &host).await? || has_moved || is_retry {
            self.runner.call_systemctl(&["daemon-reload"]).await?;
        }
        if !has_moved {
            return Ok(());
        }

        // Do not wait, because a stopping announcer waits for balancers, which may include this hook.
        let name = &announcer.name;
        self.runner
            .call_systemctl(&["try-restart", "--no-block", "--", name])
            .await?;
        self.log(&format!("moved {name} to {}", host.address));
        if let Some(started) = &mut self.record.site.announcer {
            started.host = Some(host);
        }
        self.save().await
    }

    /// Removes the unit file of the announcer, which must have been stopped.
    pub(crate) async fn delete_announcer(&mut self) -> Result<(), ApplyError> {
        if let (Some(started), true) = (&self.record.site.announcer, has_systemd()) {
            migrate::remove_copy(&started.name);
            let path = Path::new(UNIT_DIRECTORY).join(&started.name);
            let removed = atomic_file::remove_if_exists(&path);
            removed.map_err(|error| ApplyError::Write(WriteError::new(&path, error)))?;
            self.runner.call_systemctl(&["daemon-reload"]).await?;
        }
        self.record.site.announcer = None;
        Ok(())
    }

    /// Returns the host's name and address. A rollback without the local daemon uses the last ones.
    pub(crate) fn locate_host(&self) -> Result<HostLocation, ApplyError> {
        let facts = self.plan.host.facts();
        if let (Some(name), Some(address)) = (facts.name, facts.address) {
            return Ok(HostLocation { name, address });
        }

        let reason =
            "the etcd of this host reports no address to announce; check its route to the members";
        let last = self.find_announced_host().cloned();
        last.ok_or_else(|| ApplyError::Postponed(reason.to_owned()))
    }

    fn find_announced_host(&self) -> Option<&HostLocation> {
        self.record.site.announcer.as_ref()?.host.as_ref()
    }

    /// Writes the announcer's unit file, and returns whether systemd must read it again.
    async fn write_announcer(
        &self,
        announcer: &Announcer,
        host: &HostLocation,
    ) -> Result<bool, ApplyError> {
        let path = announcer.to_path();
        let present = fs::read_to_string(&path).unwrap_or_default();
        let mut text = announcer.format_unit(host, true);

        // Ask systemd only if the file may have to change.
        if present != text
            && let Some(unit) = self.plan.hook.site_unit()
            && let Ok(state) = Box::pin(UnitState::read_patiently(unit)).await
        {
            text = announcer.format_unit(host, state.can_propagate_stop);
        }

        let differs = present != text;
        if differs {
            let writing = in_thread(move || {
                let written = match atomic_file::write(&path, text.as_bytes(), 0o644) {
                    // Reuse the file's blocks, because a full disk must not prevent a rollback.
                    Err(error) if atomic_file::is_full(&error) => fs::write(&path, text),
                    written => written.map(drop),
                };
                written.map_err(|error| WriteError::new(&path, error))
            });
            writing.await?;
        }
        Ok(migrate::remove_copy(&announcer.name) || differs)
    }

    /// Makes the next turn restart the announcer.
    pub(crate) async fn mark_announcer_stale(&mut self) {
        if let Some(started) = &mut self.record.site.announcer {
            started.digest.clear();
        }
        // Ignore an error, because a full disk must not prevent a rollback or hide the turn's own failure.
        let _ = self.save().await;
    }

    /// Records the announcers in use whose files `new` removes, so that an undo can start them.
    pub(crate) async fn note_stopping_announcers(&mut self, new: &[NewFile]) {
        for NewFile { dest, .. } in new {
            if !self.plan.is_announcer_file(&self.record, dest)
                || !self.plan.hook.wants_absent(dest)
            {
                continue;
            }

            for unit in list_owned_units(self.plan.is_service(), std::slice::from_ref(dest)) {
                let state = UnitState::query(&unit).await;
                let is_in_use = state.is_some_and(|state| state.is_active())
                    || run_systemctl(&["is-enabled", "--", &unit]).await.is_some();
                if is_in_use {
                    self.record.site.stopped_announcers.insert(dest.clone());
                }
            }
        }
    }

    /// Starts the stopped announcers whose files a rollback or an undo has put back.
    pub(crate) async fn revive_announcers(&mut self) -> Result<(), ApplyError> {
        let stopped = self.record.site.stopped_announcers.iter();
        let restored = Vec::from_iter(stopped.filter(|file| file.exists()).cloned());

        for unit in list_owned_units(self.plan.is_service(), &restored) {
            self.runner
                .call_systemctl(&["enable", "--now", "--", &unit])
                .await?;
            self.log(&format!("started {unit}"));
        }
        self.record
            .site
            .stopped_announcers
            .retain(|file| !restored.contains(file));
        Ok(())
    }
}
