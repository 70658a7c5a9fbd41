//! The state of a host's services before a turn, which decides whether a failure is blamed on the change.

use serde::{Deserialize, Serialize};

/// The state of the affected services before a turn has replaced any file. The host saves it and
/// sends it with the turn's result, so it survives a restart of the hook and a restore of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Baseline {
    pub health: EarlierHealth,
    /// The number of times in a row that systemd had to restart a site's unit. The host stops
    /// counting at [`Self::CRASH_LOOP`].
    pub restarts: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EarlierHealth {
    Passing,
    Failing,
    /// Neither an announcer nor `verify` has given an answer.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Baseline {
    /// The number of restarts from which crashes count as a lasting fault.
    pub const CRASH_LOOP: u32 = 2;

    pub fn is_crash_loop(&self) -> bool {
        self.restarts >= Self::CRASH_LOOP
    }
}
