//! Answers what a plan's guards cover, and remembers why a host cannot take the turns of its hook.

use std::sync::{Arc, Mutex};

use oxetcd_base::util::mutex::lock;
use oxetcd_rollout::host::release::TurnScope;

use super::state::StatePlan;

/// The reason why this host takes no turns, while the cluster refuses them. Clones share their value.
#[derive(Clone, Debug, Default)]
pub(crate) struct TurnRefusal(Arc<Mutex<Option<String>>>);

impl TurnRefusal {
    pub(crate) fn find(&self) -> Option<String> {
        lock(&self.0).clone()
    }

    pub(crate) fn set(&self, reason: Option<String>) {
        *lock(&self.0) = reason;
    }
}

impl StatePlan {
    /// Returns whether the host may have to run an older release than the present one.
    pub(crate) fn keeps_releases(&self) -> bool {
        self.rolls_back || self.at_once.is_some()
    }

    pub(crate) fn turn_scope(&self) -> TurnScope {
        if self.at_once.is_some() && self.hook.takes_turns_for_expiring_keys() {
            TurnScope::Everything
        } else {
            TurnScope::Releases
        }
    }

    /// Returns whether a change of expiring keys is put in force by a refresh, which needs no turn.
    pub(crate) fn refreshes(&self) -> bool {
        self.keeps_releases() && self.turn_scope() == TurnScope::Releases
    }

    /// Returns whether the hook fails on a host that cannot take turns. A site's plan has promised an
    /// order of hosts, whereas any other hook must also run beside etcd, and on a host without a daemon.
    pub fn requires_turns(&self) -> bool {
        self.is_service()
    }
}
