//! Leaves a unit in working order if it outlasts the service of a site, as a package's unit does.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::Retirement;
use crate::agent::hook::reconcile::deploy::apply::{ApplyError, Change};
use crate::agent::hook::reconcile::storage::owned;
use crate::agent::hook::schema::site::is_announcer_path;

/// The maximum time for which a restarted unit delays the next host.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

impl Retirement {
    /// Returns whether an undone change has restarted a unit that is not among the `stopped` ones.
    pub(in crate::agent::hook) fn must_restart(&self, stopped: &[String]) -> bool {
        let site = self.plan.hook.site.as_ref();
        let unit = site.and_then(|site| site.unit.as_ref());
        let has_restarted = self.plan.withholds() && self.attempt.record.site.acted_at > 0;

        self.is_undone_in_site()
            && has_restarted
            && unit.is_some_and(|unit| !stopped.contains(unit))
            && !self.changes_only_announcers()
    }

    pub(super) fn is_undone_in_site(&self) -> bool {
        self.plan.hook.site.is_some() && self.target.removals.undone_since.is_some()
    }

    /// Returns whether a site's service keeps all of its own files, as after an adoption or a rename.
    pub(super) fn changes_only_announcers(&self) -> bool {
        if self.plan.hook.site.is_none() {
            return false;
        }
        let mut changed = owned::list_prunable(&self.plan, &self.target);
        changed.extend(owned::list_restorable(&self.plan, &self.target));
        !changed.is_empty() && changed.iter().all(|path| is_announcer_path(path))
    }

    /// Removes only the announcer. The other files become leftovers, of which the host warns.
    pub(super) async fn keep_files(&mut self) -> Result<Change, ApplyError> {
        self.attempt.log("warning: the files stay, because the unit keeps running and `check` fails without them");
        self.missed_reload = None;

        let mut plan = self.plan.clone();
        let hook = Arc::make_mut(&mut plan.hook);
        hook.prunes = false;
        hook.files.check = None;
        self.replace_files(plan).await
    }

    /// Waits until the restarted unit is healthy. A timeout is no failure, because the health check
    /// was written for the undone files.
    pub(super) async fn wait_for_startup(&mut self) {
        self.attempt.refresh_context();

        let deadline = Instant::now() + STARTUP_TIMEOUT;
        while self.attempt.probe_service().await == Some(false) {
            if Instant::now() >= deadline {
                self.attempt.log("warning: the restarted unit does not pass the health check of the undone service");
                return;
            }
            sleep(PROBE_INTERVAL).await;
        }
    }
}
