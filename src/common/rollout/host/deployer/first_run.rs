//! Decides whether a hook that has never passed on this host has a running service to protect.

use std::time::{Duration, Instant};

use super::{HostFacts, ServiceProbe, Settings};

/// The time after which a service that was found down is probed again.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct FirstRun {
    liveness: Liveness,
    probed_at: Option<Instant>,
}

/// The state of the service before the hook's first successful run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Liveness {
    /// The first run disrupts nothing, so it normally needs no turn.
    #[default]
    Down,
    /// The service may be running, so the first run needs a turn.
    Unknown,
    /// The service works without the files that the hook creates. The first run can therefore be
    /// rolled back by deleting those files.
    Live,
}

impl FirstRun {
    pub(super) fn is_service_down(&self) -> bool {
        self.liveness == Liveness::Down
    }

    pub(super) fn is_service_live(&self) -> bool {
        self.liveness == Liveness::Live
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

    pub(super) fn probed(
        &mut self,
        probe: Option<ServiceProbe>,
        settings: &Settings,
        now: Instant,
    ) {
        self.probed_at = Some(now);
        let Some(probe) = probe else {
            return;
        };

        let has_timed_out = probe.passes.is_none() && settings.definition.has_verify;
        if probe.passes == Some(true) || probe.is_announced {
            self.liveness = Liveness::Live;
        } else if settings.needs_first_turn || has_timed_out {
            self.liveness = Liveness::Unknown;
        }
    }
}
