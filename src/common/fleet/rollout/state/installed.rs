//! The version of a hook that a host runs, and the monitoring of its services.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::rollout::View;

/// The result of a host's last successful change. Only another success replaces it, so a turn that
/// the host returns or rejects cannot hide a fault of this version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Installed {
    /// The version of the keys, or `None` if the host has applied no keys of this cluster.
    pub passed: Option<View>,
    /// The store index of the keys that the host last reported as applied.
    pub index: Option<u64>,
    /// The digest of the hook file.
    pub file: Option<String>,
    /// The start of the last turn that has passed. A change that needs no turn leaves it as it is.
    pub began: Began,
    /// The passed turns before that one whose changes still awaited an outcome then, oldest first.
    pub unjudged: Vec<Began>,
    pub files: Files,
    /// The earliest store index that a rollback can take this host back to. Used to tell whether a
    /// rollback could also have reverted an earlier change.
    pub rollback_index: u64,
    /// The monitoring that follows the turn. Read it through `Participant::watch`, because it is
    /// suspended during a later turn.
    pub watch: Option<Watch>,
    /// The keys of the services that this host has stopped providing because of a promotion. For
    /// example, a database that becomes the primary no longer serves as a replica. The rollout does
    /// not count these services as failed.
    pub former_roles: BTreeSet<String>,
    /// Whether the turn was a repair, or followed a crash loop. If the service then fails again, its
    /// old fault is the likely cause.
    pub was_repaired: bool,
}

/// The start of a turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Began {
    /// The Unix time, in seconds.
    pub at: u64,
    /// The store index of the keys that the turn applies.
    pub index: u64,
}

/// The cluster's knowledge of the files on a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Files {
    /// The host has the files of its last successful change.
    #[default]
    Intact,
    /// A failed change may have overwritten them. They stay unknown after a rollback, because a
    /// rollback can restore an even older version.
    Unknown,
}

/// The status of a host's services while they are monitored for failures, after the host has
/// applied a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Watch {
    /// The service instances with these keys are monitored for failures until the rollout ends.
    Observing { keys: Vec<String> },
    /// The service instance with the key `lost` has failed.
    Lost {
        keys: Vec<String>,
        lost: String,
        /// Whether the service failed at the same time on hosts that have not applied the change.
        /// That suggests another cause.
        is_shared: bool,
    },
    /// The host's services were down before its turn, and must come back for the change to count as successful.
    Returning,
    /// The service instance at `key` is down, and did not recover in time. `was_working` tells
    /// whether it was up before the change. The rollout has either halted, or is continuing without
    /// this host.
    Down { key: String, was_working: bool },
}

impl Installed {
    /// Returns the start of the turn that has brought a change to this host, if the host has passed
    /// one. `since` is the store index just before that change.
    pub fn find_turn_after(&self, since: u64) -> Option<Began> {
        let mut turns = self.unjudged.iter().chain([&self.began]);
        turns.find(|turn| turn.index > since).copied()
    }
}

impl Watch {
    /// Returns whether a service instance was known to be working just before or just after the
    /// change. `instance` is its announced key.
    pub fn was_working(&self, instance: &str) -> bool {
        match self {
            Self::Observing { keys } | Self::Lost { keys, .. } => {
                keys.iter().any(|key| key == instance)
            }
            Self::Down { key, was_working } => *was_working && key == instance,
            Self::Returning => false,
        }
    }
}
