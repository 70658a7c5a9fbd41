//! Decides whether a hook that has never passed on this host needs a turn.
//!
//! It needs none if the hook has no file and no running service here, and the keys have succeeded
//! elsewhere. So while newer keys must wait, such a host installs the last good ones.

use std::time::{Duration, Instant};

use oxetcd_fleet::rollout::{EarlierHealth, Obstacle, Response, View};

use super::{Deployer, HostFacts, ServiceProbe, Settings};
use crate::host::Status;

/// The time after which a service that was found down is probed again.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct FirstRun {
    /// Whether the command has failed without the new files too, so that they are not the cause.
    pub(super) is_removal_futile: bool,
    /// The health of the service before the hook's first successful run, once a probe has found
    /// that it may be running.
    health: Option<EarlierHealth>,
    probed_at: Option<Instant>,
    /// The digest of the keys that last succeeded on all hosts of the rollout.
    proven: Option<String>,
    /// The version of the keys that the cluster has last named for a first install.
    last_good: Option<View>,
}

impl Deployer {
    /// Returns the last good version of the keys, if the host should install it because its present
    /// keys must wait. The caller renders that version, and passes it to [`Self::observe`].
    ///
    /// If the host waits for another hook, the caller first checks that this hook has passed here.
    pub fn find_fallback(&self) -> Option<&View> {
        let good = self.find_last_good()?;
        let (view, files) = self.rendering.as_ref()?;
        let has_no_files = files.is_new || self.machine.is_installing();
        let is_free = has_no_files && self.first_run.skips_turn(good, &self.settings);

        let is_due = match self.machine.status() {
            Status::Waiting(Obstacle::Halted { .. }) => true,
            Status::Waiting(Obstacle::Drained) => false,
            _ if self.find_awaited_hook().is_some() => is_free && self.may_join_fleet(),
            Status::Waiting(_)
            | Status::Rejected(_)
            | Status::RolledBack(_)
            | Status::Failed(_) => is_free && !view.has_values_of(good),
            Status::UpToDate | Status::Changing | Status::Unreachable(_) => false,
        };
        is_due.then_some(good)
    }

    /// Returns whether a host that has fallen back must return to its present keys.
    pub fn has_outdated_fallback(&self) -> bool {
        let is_last_good = (self.rendering.as_ref().zip(self.find_last_good()))
            .is_some_and(|((view, _), good)| view.has_values_of(good));
        let status = self.machine.status();

        matches!(status, Status::Waiting(Obstacle::Halted { .. }))
            || !is_last_good && status != Status::Changing
    }

    fn find_last_good(&self) -> Option<&View> {
        let good = self.first_run.last_good.as_ref()?;
        self.machine.has_never_passed().then_some(good)
    }

    /// Returns whether the hook may be new only because its host is, so that the order of a change
    /// does not concern its first install.
    pub(super) fn may_join_fleet(&self) -> bool {
        let settings = &self.settings;
        self.machine.has_never_passed()
            && settings.has_rollout()
            && !settings.is_from_change
            && !settings.needs_first_turn
    }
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
        let needs_proof =
            settings.guards_first_run || settings.is_from_change || settings.must_prepare;
        self.is_service_down() && (is_proven || !needs_proof)
    }

    /// Records the good versions of the keys that `response` names. Returns whether they are news.
    pub(super) fn learn(&mut self, response: &Response) -> bool {
        let Some(status) = &response.queue_status else {
            return false;
        };

        let is_news = self.proven != status.proven || self.last_good != status.last_good;
        self.proven.clone_from(&status.proven);
        self.last_good.clone_from(&status.last_good);
        is_news
    }

    fn is_service_down(&self) -> bool {
        self.health.is_none()
    }

    /// Returns whether the service works without the hook's files, so that a rollback can delete them.
    pub(super) fn is_service_live(&self) -> bool {
        self.health == Some(EarlierHealth::Passing)
    }

    /// Returns whether a failed attempt keeps its files, because the service may need them to start.
    pub(super) fn keeps_files(&self) -> bool {
        self.is_removal_futile && !self.is_service_live()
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
        } else if settings.needs_first_turn || probe.may_disturb || has_timed_out {
            self.health = Some(EarlierHealth::Unknown);
        }
    }
}
