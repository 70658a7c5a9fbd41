//! Keeps the announcer of a site's service in step with its unit file, without the hook's command.

use std::path::Path;

use oxetcd_base::access::site_layout::{
    UNIT_DIRECTORY, announcer_unit, instances_prefix, parse_instance_key,
};
use oxetcd_hookfile::schema::site::is_announcer_path;
use oxetcd_hookfile::wanted::Content;

use super::announcer_copy;
use crate::hook::reconcile::deploy::apply::{ApplyError, Attempt, Change};
use crate::hook::reconcile::output::NewFile;
use crate::hook::reconcile::owned_units::{ANNOUNCER, has_systemd, list_owned_units};
use crate::hook::reconcile::plan::StatePlan;
use crate::hook::reconcile::storage::record::RenderRecord;
use crate::hook::reconcile::storage::site::AnnouncerUnit;
use crate::unit::run_systemctl;

impl StatePlan {
    /// Returns whether a change of `dest` concerns only an announcer, and so needs no command.
    pub(crate) fn is_announcer_file(&self, record: &RenderRecord, dest: &Path) -> bool {
        // A hand-written hook that returns after an undo removes the site's announcer.
        (self.is_service() || record.site.announcer.is_some()) && is_announcer_path(dest)
    }

    /// Returns whether the announcer has to be started, restarted or stopped.
    pub(crate) fn has_stale_announcer(&self, record: &RenderRecord) -> bool {
        let mut stopped = record.site.stopped_announcers.iter();
        self.find_installed_announcer(record) != record.site.announcer
            || stopped.any(|file| file.exists())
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
        let mut names = self.hook.turn.services.clone()?;
        // Name a site's instance too, because it may still be announced for an earlier unit.
        if self.hook.site_unit().is_some() {
            names.extend(self.list_arriving_services());
        }
        Some(names)
    }

    fn find_installed_announcer(&self, record: &RenderRecord) -> Option<AnnouncerUnit> {
        let name = announcer_unit(self.hook.site_name()?, &self.name);
        let digest = record.find_written(&Path::new(UNIT_DIRECTORY).join(&name))?;
        if !Content::is_file_digest(digest) {
            return None;
        }
        Some(AnnouncerUnit {
            name,
            digest: digest.to_owned(),
        })
    }
}

impl Attempt {
    /// Returns whether `change` replaces or removes the announcer that was last started.
    pub(crate) fn replaces_announcer(&self, change: &Change) -> bool {
        self.record.site.announcer.as_ref().is_some_and(|started| {
            let path = Path::new(UNIT_DIRECTORY).join(&started.name);
            change.digests.get(&path) != Some(&started.digest)
        })
    }

    /// Restarts the announcer if its file has changed, and stops it if the hook no longer has it.
    pub(crate) async fn load_announcer(&mut self) -> Result<(), ApplyError> {
        Box::pin(self.revive_announcers()).await?;

        let installed = self.plan.find_installed_announcer(&self.record);
        let has_other_copy = match &installed {
            Some(announcer) if has_systemd() => self.update_copy(&announcer.name).await,
            Some(_) | None => false,
        };
        if installed == self.record.site.announcer && !has_other_copy {
            return Ok(());
        }

        if let Some(started) = &self.record.site.announcer
            && installed
                .as_ref()
                .is_none_or(|unit| unit.name != started.name)
        {
            Box::pin(self.stop_units(std::slice::from_ref(&started.name))).await?;
        }
        if let Some(AnnouncerUnit { name, .. }) = &installed
            && has_systemd()
        {
            // Record the unit first, so that a rollback after a crash still stops or restarts it.
            self.record.site.announcer.clone_from(&installed);
            self.mark_announcer_stale().await;

            // `reenable` also reloads systemd, and removes the link from an earlier service unit.
            Box::pin(self.call_systemctl(&["reenable", "--", name])).await?;
            Box::pin(self.call_systemctl(&["restart", "--", name])).await?;
            self.log(&format!("started {name}"));
        }

        self.record.site.announcer = installed;
        Ok(())
    }

    /// Makes the next turn restart the announcer. Its installed file would otherwise count as applied.
    pub(crate) async fn mark_announcer_stale(&mut self) {
        if let Some(started) = &mut self.record.site.announcer {
            started.digest.clear();
        }
        // Ignore an error, because a full disk must not prevent a rollback or hide the turn's own failure.
        let _ = self.save().await;
    }

    /// Returns whether the adapted copy of `announcer` has changed.
    async fn update_copy(&self, announcer: &str) -> bool {
        let updated = Box::pin(announcer_copy::update(
            announcer,
            self.plan.has_health_command(),
        ))
        .await;
        // Continue after an error, because a full disk must not prevent a rollback.
        updated.unwrap_or_else(|error| {
            self.log(&format!(
                "warning: cannot update the adapted copy of {announcer}: {error}"
            ));
            false
        })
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
                let is_in_use = run_systemctl(&["is-active", "--", &unit]).await.is_some()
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
            self.call_systemctl(&["enable", "--now", "--", &unit])
                .await?;
            self.log(&format!("started {unit}"));
        }
        self.record
            .site
            .stopped_announcers
            .retain(|file| !restored.contains(file));
        Ok(())
    }

    /// Keeps the turn from awaiting the return of announcers that it stops, such as `obsolete_units`.
    pub(crate) fn forget_ending_announcements(&mut self, obsolete_units: &[String]) {
        let services = &mut self.record.services;
        if let Some(site) = self.plan.hook.site_name() {
            if obsolete_units
                .iter()
                .any(|unit| unit.starts_with(ANNOUNCER))
            {
                let prefix = instances_prefix(site, &self.plan.name) + "/";
                services.retain(|service| service.key.starts_with(&prefix));
            }
        } else if self.record.site.announcer.is_some() {
            services.retain(|service| parse_instance_key(&service.key).is_none());
        }
    }
}
