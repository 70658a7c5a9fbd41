//! Checks whether the announced instance is its service's primary, and reports the result.
//!
//! This runs beside the health check, so neither delays the other. The result never affects the key.

use std::env;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use oxetcd_fleet::report::PrimaryFacts;
use oxetcd_hookfile::schema::probe::{PRIMARY_PROBE_VARIABLE, PrimaryProbe};
use oxetcd_system::host::stderr;

use super::check::Check;
use super::status::AnnouncerStatus;
use crate::health::HealthTracker;

pub struct PrimaryCheck<'a> {
    check: Check<'a>,
    interval: Duration,
}

impl<'a> PrimaryCheck<'a> {
    pub fn from_command(command: &'a str, interval: Duration, timeout: Duration) -> Self {
        Self {
            check: Check::quiet(command, None, timeout),
            interval,
        }
    }

    /// Returns the check that a site has put into the announcer's unit, if any.
    pub fn from_site_unit() -> Option<Self> {
        let json = env::var(PRIMARY_PROBE_VARIABLE).ok()?;
        let given: PrimaryProbe = serde_json::from_str(&json).ok()?;

        let timeout = Duration::from_secs(given.timeout_seconds);
        Some(Self {
            check: Check::quiet("", Some(given.probe), timeout),
            interval: Duration::from_secs(given.interval_seconds),
        })
    }

    pub(super) fn to_facts(&self, is_primary: bool) -> PrimaryFacts {
        let period = self.interval + self.check.timeout;
        PrimaryFacts {
            is_primary,
            period_ms: period.as_millis().try_into().unwrap_or(u64::MAX),
        }
    }

    /// Repeats the check, and publishes each result. Logs only a change of the role.
    pub(super) async fn monitor(&self, status: &AnnouncerStatus<'_>) -> ! {
        let mut tracker = HealthTracker::default();
        let mut last = None;

        loop {
            let next = Instant::now() + self.interval;
            let result = Box::pin(self.check.run(&mut tracker)).await;

            let is_primary = result.is_ok();
            if last.replace(is_primary) != Some(is_primary) {
                status.update_facts(|facts| facts.primary = Some(self.to_facts(is_primary)));
                match result {
                    Ok(_) => stderr::line("this instance is the primary"),
                    Err(reason) => {
                        stderr::line(format_args!("this instance is not the primary: {reason}"));
                    }
                }
            }
            sleep_until(next).await;
        }
    }
}
