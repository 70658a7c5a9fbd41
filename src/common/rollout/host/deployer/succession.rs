//! Decides how a running version of a hook ends when the hook is edited or removed.

/// A request to a hook to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// Finish the current change, including any rollback, but start no other.
    Retire,
    /// End as soon as no command runs. The next start continues an unfinished change.
    Interrupt,
}

/// The facts about a hook that is being edited or removed.
#[derive(Clone, Copy, Debug)]
pub struct Succession {
    /// Whether it is a state hook that is defined in a key.
    pub is_from_key: bool,
    /// Whether there is a next version, which writes every file that the running version writes.
    pub can_hand_over: bool,
    /// Whether there is a next version, with another command, `verify`, user or environment.
    pub has_other_commands: bool,
    /// Whether the first rollback of a failed change is due or running.
    pub is_rolling_back: bool,
}

impl Succession {
    pub fn choose_stop(self) -> Stop {
        let finishes_change = self.is_from_key && !self.can_hand_over;

        // Let a rollback finish, because the next version would restart the service again. But a
        // local hook rolls back with its present commands, so their correction must not wait.
        let is_correction = !self.is_from_key && self.has_other_commands;
        let finishes_rollback = self.is_rolling_back && !is_correction;

        if finishes_change || finishes_rollback {
            Stop::Retire
        } else {
            Stop::Interrupt
        }
    }
}
