//! Adapts the health check of a site's service to one turn.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use oxetcd_hookfile::schema::health::HealthSetting;
use oxetcd_hookfile::schema::probe::StatusRule;

use crate::hook::reconcile::deploy::{Applier, ApplyError};
use crate::hook::reconcile::plan::StatePlan;
use crate::hook::reconcile::storage::registration::REQUEST_TIMEOUT;
use crate::hook::reconcile::undo::fetch_last_of_hook;

/// The time after which a site's announcer ends a health check by default: a third of its TTL.
const ANNOUNCER_LIMIT: Duration = Duration::from_millis(3300);

/// The pause before a failure behind a redirect is confirmed.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(1);

impl StatePlan {
    pub(crate) fn has_health_command(&self) -> bool {
        self.health().is_some_and(HealthSetting::is_command)
    }

    /// Returns the time that one health check may take. A check that is too slow for the announcer
    /// must not pass in a turn either.
    pub(crate) fn find_check_limit(&self) -> Option<Duration> {
        let configured = self.health().and_then(HealthSetting::to_process_limit);
        configured.or(self.hook.site_unit().and(Some(ANNOUNCER_LIMIT)))
    }

    fn follow_redirects(&mut self) {
        if let Some(probe) = &mut self.probe {
            probe.rule = StatusRule::NoServerError;
        }
    }

    fn health(&self) -> Option<&HealthSetting> {
        self.hook.site.as_ref()?.health.as_ref()
    }
}

impl Applier {
    /// Makes a plain `health` path follow redirects in this turn, if the keys at `index` are a new change.
    ///
    /// Any other turn returns to files that may have passed with only a redirect, and must pass again.
    pub(crate) async fn plan_health_check(&mut self, index: u64) -> Result<(), ApplyError> {
        let has_plain_path = self.plan.health().is_some_and(HealthSetting::is_plain_path);
        if !has_plain_path || self.is_repeating(index).await || self.is_taking_undo(index).await? {
            return Ok(());
        }

        Arc::make_mut(&mut self.plan).follow_redirects();
        Ok(())
    }

    /// Returns whether the installed service passes its plain `health` path with a redirect, but keeps
    /// failing at the target of that redirect.
    pub(crate) async fn is_broken_behind_redirect(&self) -> bool {
        let installed = self.plan.find_previous(&self.record).unwrap_or(&self.plan);
        let has_plain_path = installed.health().is_some_and(HealthSetting::is_plain_path);
        if !has_plain_path || self.record.is_command_pending || self.record.has_never_passed() {
            return false;
        }

        let mut following = installed.clone();
        following.follow_redirects();
        if self.probe_with(&following).await == Some(true) {
            return false;
        }

        sleep(CONFIRMATION_PAUSE).await;
        self.probe_with(installed).await == Some(true)
            && self.probe_with(&following).await != Some(true)
    }

    /// Returns whether the service's last change is known to have passed here, as in a repair of drift.
    async fn is_repeating(&self, index: u64) -> bool {
        let passed = self.record.index;
        let has_other_history = index < passed || self.record.cluster != self.client.cluster_id();
        if has_other_history || self.plan.is_untried(&self.record) {
            return false;
        }
        if index == passed {
            return true;
        }

        let fetching = Box::pin(fetch_last_of_hook(&self.client, &self.plan));
        let last = timeout(REQUEST_TIMEOUT, fetching).await;
        matches!(last, Ok(Ok(Some(change))) if change.index <= passed)
    }
}
