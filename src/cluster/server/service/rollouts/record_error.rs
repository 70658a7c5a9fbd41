//! The failures of operations on rollouts and drains.

use oxetcd_fleet::rollout::Refusal;
use oxetcd_replication::consensus::Refused;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RecordError {
    #[error("permission denied")]
    Denied,
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The coordinator has refused a malformed request.
    #[error("{0}")]
    Invalid(String),
    /// The request conflicts with the fleet's current state, for example a drain that would take a
    /// service down.
    #[error("{0}")]
    Conflict(String),
    /// The request cannot be granted yet, and the sender should retry.
    #[error("{0}")]
    Postponed(String),
    #[error("cannot free the reboot lock: {0}; repeat the command")]
    RebootLock(String),
    #[error("cluster unavailable: {0:?}")]
    Unavailable(Refused),
}

impl From<Refused> for RecordError {
    fn from(refused: Refused) -> Self {
        Self::Unavailable(refused)
    }
}
