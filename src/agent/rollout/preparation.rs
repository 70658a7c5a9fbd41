//! Decides whether a hook's `prepare` must run. Each text of that command is known by its digest.

use serde::{Deserialize, Serialize};

/// The number of successful commands that a host remembers.
const DONE_MAX: usize = 32;

/// The `prepare` commands that have succeeded on this host. They are part of the hook's state file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Preparation {
    /// The command of the last version of the hook that had one, and has passed.
    passed: Option<String>,
    /// The commands that have succeeded, newest first, even if their change failed afterwards.
    done: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrepareNeed {
    None,
    /// A later command has run since this one, so an undo must not run it again.
    UnlessUndo,
    Run,
}

impl Preparation {
    pub(crate) fn is_empty(&self) -> bool {
        self.done.is_empty()
    }

    /// Returns whether the service already runs with what `command` has prepared.
    pub(crate) fn has_passed(&self, command: &str) -> bool {
        self.passed.as_deref() == Some(command)
    }

    pub(crate) fn find_need(&self, command: &str) -> PrepareNeed {
        if self.has_passed(command) {
            return PrepareNeed::None;
        }

        match self.done.iter().position(|done| done == command) {
            Some(0) => PrepareNeed::None,
            Some(_) => PrepareNeed::UnlessUndo,
            None => PrepareNeed::Run,
        }
    }

    /// Records that `command` has succeeded.
    pub(crate) fn note_run(&mut self, command: &str) {
        self.done.retain(|done| done != command);
        self.done.insert(0, command.to_owned());
        self.done.truncate(DONE_MAX);
    }

    /// Records that a change has passed, while the hook had `command`.
    pub(crate) fn note_pass(&mut self, command: String) {
        self.passed = Some(command);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(commands: &[&str]) -> Preparation {
        let mut preparation = Preparation::default();
        for command in commands {
            assert_eq!(preparation.find_need(command), PrepareNeed::Run);
            preparation.note_run(command);
            preparation.note_pass(String::from(*command));
        }
        preparation
    }

    #[test]
    fn neither_the_reversal_nor_the_repetition_of_a_failed_change_runs_a_command() {
        let mut preparation = after(&["1"]);
        preparation.note_run("2");

        assert_eq!(preparation.find_need("1"), PrepareNeed::None);
        assert_eq!(preparation.find_need("2"), PrepareNeed::None);
        assert!(!preparation.has_passed("2"));
    }

    #[test]
    fn a_chain_of_undos_runs_no_command() {
        let mut preparation = after(&["1", "2", "3"]);
        for earlier in ["2", "1"] {
            assert_eq!(preparation.find_need(earlier), PrepareNeed::UnlessUndo);
            preparation.note_pass(earlier.to_owned());
            assert_eq!(preparation.find_need(earlier), PrepareNeed::None);
        }
        assert_eq!(preparation.find_need("3"), PrepareNeed::None);
    }
}
