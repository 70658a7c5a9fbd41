//! Adapts the health check of a site's service to one turn.

use std::time::Duration;

use oxetcd_hookfile::schema::health::HealthSetting;
use oxetcd_hookfile::schema::probe::StatusRule;

use crate::hook::plan::state::StatePlan;

/// The time after which a site's announcer ends a health check by default: a third of its TTL.
const ANNOUNCER_LIMIT: Duration = Duration::from_millis(3300);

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

    pub(crate) fn has_plain_health_path(&self) -> bool {
        self.health().is_some_and(HealthSetting::is_plain_path)
    }

    pub(crate) fn follow_redirects(&mut self) {
        if let Some(probe) = &mut self.probe {
            probe.rule = StatusRule::NoServerError;
        }
    }

    fn health(&self) -> Option<&HealthSetting> {
        self.hook.site.as_ref()?.health.as_ref()
    }
}
