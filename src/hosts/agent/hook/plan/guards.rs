//! Tells a plan's implied guards from its written ones, and drops implied turns that the host cannot take.

use super::state::StatePlan;

impl StatePlan {
    pub fn has_written_rollout(&self) -> bool {
        self.at_once.is_some() && !self.implied.has_turns
    }

    pub(crate) fn has_written_rollback(&self) -> bool {
        self.rolls_back && !self.implied.has_rollback
    }

    /// Returns whether the hook has an implied guard, which treats expiring keys as facts.
    pub(crate) fn separates_expiring_keys(&self) -> bool {
        self.implied.has_turns || self.implied.has_rollback
    }

    /// Returns whether a change of expiring keys is put in force by a refresh, which needs no turn.
    pub(crate) fn refreshes(&self) -> bool {
        self.separates_expiring_keys() && !self.has_written_rollout()
    }

    pub(crate) fn drop_implied_turns(&mut self) {
        if std::mem::take(&mut self.implied.has_turns) {
            self.at_once = None;
        }
    }
}
