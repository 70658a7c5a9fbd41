//! Answers what a plan's guards cover.

use oxetcd_rollout::host::release::TurnScope;

use super::state::StatePlan;

impl StatePlan {
    /// Returns whether the host may have to run an older release than the present one.
    pub(crate) fn keeps_releases(&self) -> bool {
        self.rolls_back || self.at_once.is_some() || !self.hook.backends().is_empty()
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
