//! Decides whether a hook that has never passed on this host has a running service to protect.

use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::{EarlierHealth, View};

use super::{HostFacts, ServiceProbe, Settings};

/// The time after which a service that was found down is probed again.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct FirstRun {
    /// The health of the service before the hook's first successful run, once a probe has found
    /// that it may be running.
    health: Option<EarlierHealth>,
    probed_at: Option<Instant>,
    /// The digest of the keys that last succeeded on all hosts of the rollout.
    pub(super) proven: Option<String>,
}

impl FirstRun {
    /// Returns whether the first run with the keys `view` needs no turn, because it disrupts nothing.
    pub(super) fn skips_turn(&self, view: &View, settings: &Settings) -> bool {
        // A new host of a working hook cannot spread a mistake, but the hosts of a new hook can.
        let is_proven = self.proven.as_ref().is_some_and(|state| {
            view.has_values_of(&View {
                state: state.clone(),
                ..View::default()
            })
        });
        self.is_service_down() && (is_proven || !settings.guards_first_run)
    }

    fn is_service_down(&self) -> bool {
        self.health.is_none()
    }

    /// Returns whether the service works without the hook's files, so that a rollback can delete them.
    pub(super) fn is_service_live(&self) -> bool {
        self.health == Some(EarlierHealth::Passing)
    }

    /// Returns whether to probe the service before asking for a turn. The probe is repeated while
    /// the service counts as down, in case it has started since.
    pub(super) fn needs_probe(&self, facts: &HostFacts, now: Instant) -> bool {
        facts.has_never_passed
            && !facts.is_command_pending
            && self.is_service_down()
            && self
                .probed_at
                .is_none_or(|time| now > time + PROBE_INTERVAL)
    }

    pub(super) fn probed(&mut self, probe: ServiceProbe, settings: &Settings, now: Instant) {
        self.probed_at = Some(now);

        let has_timed_out = probe.passes.is_none() && settings.definition.has_verify;
        if probe.passes == Some(true) || probe.is_announced {
            self.health = Some(EarlierHealth::Passing);
        } else if settings.needs_first_turn || has_timed_out {
            self.health = Some(EarlierHealth::Unknown);
        }
    }
}
