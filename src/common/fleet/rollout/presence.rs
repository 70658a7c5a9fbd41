//! The signs by which a member knows that a host or a service is present.

use std::time::Duration;

/// The time without a report after which a host is considered unreachable ("silent").
pub const SILENCE: Duration = Duration::from_secs(10);

/// A service announcement: a key with a TTL or a lease.
#[derive(Clone, Debug)]
pub struct Announcement {
    pub key: String,
    /// The key's expiry deadline. Any unit works, because it is only compared with earlier values to detect a renewal.
    pub deadline: u64,
}

/// The state of an announcer. The variants are ordered from the healthiest to the least healthy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnnouncerState {
    #[default]
    Announced,
    /// The key is written, but load balancers might not have picked it up yet. The announcer is
    /// waiting for the hooks that watch the key to apply the write, or for `--stop-delay` to
    /// elapse.
    Settling,
    /// The key is still announced, but the last health check failed.
    Suspect,
    /// The health check passes, but the key is withdrawn for a drain or a rollout turn.
    Withdrawn,
    /// The announcer cannot reach the cluster, or has not yet resent its status after a daemon restart.
    Disconnected,
    /// The health check is failing or has not passed yet, or the announcer exited unexpectedly.
    Down,
    /// The announcer has stopped because its host is shutting down.
    ShutDown,
    /// The announcer was stopped deliberately: systemd confirms that the stop is not part of a restart or a shutdown.
    Stopped,
}

impl AnnouncerState {
    /// Returns whether an announcer in this state believes that its key exists.
    pub fn claims_key(self) -> bool {
        matches!(self, Self::Announced | Self::Settling | Self::Suspect)
    }
}
