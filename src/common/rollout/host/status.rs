//! Formats the state of the rollout state machine for a hook's status line.

use std::fmt;

use oxetcd_fleet::rollout::Obstacle;

/// The rollout state of a hook, as shown in its status line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    UpToDate,
    Changing,
    Waiting(Obstacle),
    /// The last request to the cluster failed with this error.
    Unreachable(String),
    Rejected(String),
    RolledBack(String),
    Failed(String),
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UpToDate => f.write_str("up to date"),
            Self::Changing => f.write_str("changing"),
            Self::Waiting(halt @ Obstacle::Halted { .. }) => write!(f, "not changed: {halt}"),
            Self::Waiting(obstacle) => write!(f, "waiting for its turn: {obstacle}"),
            Self::Unreachable(error) => write!(f, "cannot take its turn: {error}"),
            Self::Rejected(reason) => write!(f, "nothing was changed: {reason}"),
            Self::RolledBack(reason) => write!(f, "rolled back: {reason}"),
            Self::Failed(reason) => write!(f, "failed: {reason}"),
        }
    }
}
