//! Determines from this host's status report which services and locks must still be withdrawn
//! before the host can reboot.

use std::time::Duration;

use oxetcd_fleet::report::{HOLDING, Item, Items};

use crate::announce::describe_follower;
use crate::lock::DRAIN_GRACE;
use crate::services::{contains_key, may_be_announced};

/// The maximum wait for a drained host to withdraw its service announcements and release its locks.
/// Any announcers and lock holders that remain after this time are stopped when the host shuts
/// down.
const DRAIN_TIMEOUT: Duration = DRAIN_GRACE.saturating_add(Duration::from_secs(5));

/// A reboot's timeout, after `stop-delay`, for a hook (such as a load balancer's) to confirm
/// the removal of this host's service. The reboot then proceeds with a warning.
///
/// This timeout does not apply if the cluster requires the confirmation, as it normally does for a
/// healthy instance of a redundant service.
const OPTIONAL_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(30);

/// What a reboot still waits for while the host is being drained.
#[derive(Debug, Default)]
pub(super) struct DrainProgress {
    /// The services and locks that this host has yet to give up before it can reboot.
    pub(super) remaining: Vec<String>,
    /// A description of the failing hook, such as a load balancer's, that blocks the reboot. The
    /// hook cannot apply the removal of this host's service, so the service would still get traffic
    /// during the reboot.
    pub(super) failure: Option<String>,
    /// Warnings that this host may still receive traffic. A warning is added when the reboot stops
    /// waiting for a hook, such as a load balancer's, because the hook is failing or too slow.
    pub(super) warnings: Vec<String>,
}

impl DrainProgress {
    /// Determines what a drain that began `age` ago is still waiting for.
    ///
    /// `needs_followers` lists the services whose removal must be confirmed by the hooks that watch
    /// them, such as a load balancer's. For other services, the drain warns and stops waiting if a
    /// hook fails or takes too long.
    pub(super) fn of(items: &Items, needs_followers: &[String], age: Duration) -> Self {
        let mut progress = Self::default();
        let is_within_timeout = age < DRAIN_TIMEOUT;

        for service in &items.services {
            if service.is_settling {
                // If this service is listed in `needs_followers`, require the hooks that watch it
                // (such as a load balancer's) to confirm that traffic no longer goes to this host's
                // instance. The confirmation is optional if the instance's health check is already
                // failing.
                let is_required = contains_key(needs_followers, service.key_or_name())
                    && service.is_failing != Some(true);
                progress.add_settling(service, is_required, age);
            } else if is_within_timeout && may_be_announced(service) {
                progress.remaining.push(service.key_or_name().to_owned());
            }
        }

        let held = items
            .locks
            .iter()
            .filter(|lock| is_within_timeout && lock.state == HOLDING);
        progress
            .remaining
            .extend(held.map(|lock| lock.key_or_name().to_owned()));
        progress
    }

    fn add_settling(&mut self, service: &Item, is_required: bool, age: Duration) {
        let key = service.key_or_name();
        let follower = service
            .announcer
            .as_ref()
            .and_then(|facts| facts.waits_for.as_ref());
        let name = follower.map_or_else(|| String::from("a subscriber"), describe_follower);
        let is_failing = follower.is_some_and(|follower| follower.is_failing);

        let stop_delay = Duration::from_secs(service.stop_delay.unwrap_or(0));
        let is_overdue = age.saturating_sub(stop_delay) >= OPTIONAL_CONFIRMATION_TIMEOUT;
        if !is_required && (is_failing || is_overdue) {
            self.warnings
                .push(format!("{name} may still send traffic to {key}"));
            return;
        }

        if is_failing {
            self.failure = Some(format!("{name}, which would keep sending traffic to {key}"));
        }
        self.remaining.push(match follower {
            Some(_) => format!("{key} (not yet applied by {name})"),
            None => key.to_owned(),
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_required_confirmation_is_awaited_without_a_limit() {
        for (required, is_failing, age, waits, fails) in [
            ("services/web/w1", false, 9000, true, false),
            ("services/web/w1", true, 100, true, true),
            ("services/db/w1", false, 129, true, false),
            ("services/db/w1", false, 130, false, false),
            ("services/db/w1", true, 100, false, false),
        ] {
            let items = json!({"services": [{
                "name": "/services/web/w1", "state": "drained", "level": "ok", "stopDelay": 100, "isSettling": true,
                "announcer": {"waitsFor": {"host": "lb", "hook": "nginx", "isFailing": is_failing}},
            }]});
            let items = serde_json::from_value(items).expect("items");

            let progress =
                DrainProgress::of(&items, &[required.to_owned()], Duration::from_secs(age));
            assert_eq!(!progress.remaining.is_empty(), waits, "{progress:?}");
            assert_eq!(progress.warnings.is_empty(), waits, "{progress:?}");
            assert_eq!(progress.failure.is_some(), fails, "{progress:?}");
        }
    }
}
