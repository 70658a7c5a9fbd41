//! The request and the records of a *restart*, in which the hosts of a rollout take turns to run
//! their hook's command although no file has changed.

use serde::{Deserialize, Serialize};

use super::{ChangeOutcome, Group};

/// An operator's request for a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestartRequest {
    #[serde(flatten)]
    pub group: Group,
    /// A unique text that the client chooses, so that a repeated request has no further effect.
    pub id: String,
}

/// A restart of a whole rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restart {
    pub id: String,
    pub outcome: ChangeOutcome,
}

/// The last restart that was requested of one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HostRestart {
    pub id: String,
    /// Whether the host has reported a successful turn for this restart.
    pub is_done: bool,
}

impl Restart {
    /// The action of a restart's record in the history. The record's message is the restart's ID.
    pub const ACTION: &str = "restart";
}
