//! Decides whether a hook's `prepare` must run. Each text of that command is known by its digest.

use std::iter::successors;
use std::ops::Not;

use serde::{Deserialize, Serialize};

/// The number of successful commands that a host remembers.
const DONE_MAX: usize = 32;

/// The `prepare` commands that have succeeded on this host. They are part of the hook's state file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Preparation {
    /// The command of the last version of the hook that had one, and has passed.
    passed: Option<String>,
    /// The commands that have succeeded, newest first, even if their change failed afterwards.
    done: Vec<String>,
    /// Whether no change has passed since a command last began.
    #[serde(skip_serializing_if = "Not::not")]
    is_unfinished: bool,
    /// Whether the newest command may have cut the host off from the cluster.
    #[serde(skip_serializing_if = "Not::not")]
    is_suspect: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrepareNeed {
    None,
    /// A later command has run since this one, so an undo must not run it again.
    UnlessUndo,
    /// The host has run only other commands, which may be later ones if it has joined recently.
    UnlessEarlier,
    Run,
}

/// A recorded change of the key that defines the hook.
#[derive(Clone, Copy, Debug)]
pub struct HookEdit {
    pub id: u64,
    pub undoes: Option<u64>,
    /// Whether the change came after the hook last passed on this host.
    pub is_new: bool,
}

impl PrepareNeed {
    pub fn depends_on_edits(self) -> bool {
        matches!(self, Self::UnlessUndo | Self::UnlessEarlier)
    }

    /// Returns whether the command must run after `edits`, which are sorted newest first.
    pub fn is_due(self, edits: &[HookEdit]) -> bool {
        let is_new = |id: u64| edits.iter().any(|edit| edit.id == id && edit.is_new);
        let new = Vec::from_iter(edits.iter().filter(|edit| edit.is_new));

        match self {
            Self::None => false,
            // Without a recorded change, a restore from backup may have brought the text back.
            Self::UnlessUndo => {
                !new.is_empty() && new.iter().filter_map(|edit| edit.undoes).all(is_new)
            }
            Self::UnlessEarlier => !has_gone_back(edits),
            Self::Run => true,
        }
    }
}

/// Returns whether undos have restored a version of the hook from before the one that last passed.
fn has_gone_back(edits: &[HookEdit]) -> bool {
    let find = |id: u64| edits.iter().find(|edit| edit.id == id);

    // Skip the changes that were undone before this host had applied them.
    let mut skipped_from = u64::MAX;
    for edit in edits.iter().filter(|edit| edit.is_new) {
        if edit.id >= skipped_from {
            continue;
        }
        let Some(undone) = edit.undoes else {
            return false;
        };
        if find(undone).is_some_and(|earlier| earlier.is_new) {
            skipped_from = undone;
            continue;
        }

        // The undo of an undo goes forward again.
        let chain = successors(Some(undone), |id| find(*id)?.undoes);
        return chain.take(edits.len()).count() % 2 == 1;
    }
    false
}

impl Preparation {
    pub fn is_empty(&self) -> bool {
        self.done.is_empty()
    }

    /// Returns whether the service already runs with what `command` has prepared.
    pub fn has_passed(&self, command: &str) -> bool {
        self.passed.as_deref() == Some(command)
    }

    /// Returns whether another command has begun since `command` passed, in a change that has not passed.
    pub fn has_unfinished_successor(&self, command: &str) -> bool {
        self.has_passed(command) && self.is_unfinished
    }

    pub fn find_need(&self, command: &str) -> PrepareNeed {
        if self.has_passed(command) {
            return PrepareNeed::None;
        }

        match self.done.iter().position(|done| done == command) {
            Some(0) if self.is_suspect => PrepareNeed::Run,
            Some(0) => PrepareNeed::None,
            Some(_) => PrepareNeed::UnlessUndo,
            None if self.is_empty() => PrepareNeed::Run,
            None => PrepareNeed::UnlessEarlier,
        }
    }

    /// Records that a command begins, which concerns only a version that has passed.
    pub fn note_start(&mut self) {
        self.is_unfinished |= self.passed.is_some();
    }

    /// Records that `command` has succeeded.
    pub fn note_run(&mut self, command: &str) {
        self.done.retain(|done| done != command);
        self.done.insert(0, command.to_owned());
        self.done.truncate(DONE_MAX);
        self.is_suspect = false;
    }

    /// Makes `command` due again after its change has lost contact with the cluster. An operator may
    /// reverse its effect to restore contact, and a retry without it would then prove nothing.
    pub fn suspect(&mut self, command: &str) {
        let is_newest = self.done.first().is_some_and(|done| done == command);
        self.is_suspect |= is_newest && !self.has_passed(command);
    }

    /// Records that a change has passed, while the hook had `command`.
    pub fn note_pass(&mut self, command: String) {
        self.passed = Some(command);
        self.is_unfinished = false;
    }

    /// Records how the unfinished change has ended. After a revert, the command that last passed is due again.
    pub fn note_end(&mut self, was_reverted: bool) {
        self.is_unfinished = false;
        if was_reverted && let Some(passed) = self.passed.take() {
            self.done.retain(|done| *done != passed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(commands: &[&str]) -> Preparation {
        let mut preparation = Preparation::default();
        for command in commands {
            assert!(preparation.find_need(command).is_due(&[]));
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
    fn a_loss_of_contact_repeats_only_a_command_that_has_not_passed() {
        let mut preparation = after(&["1"]);
        preparation.suspect("1");
        assert_eq!(preparation, after(&["1"]));

        preparation.note_run("2");
        preparation.suspect("2");
        assert_eq!(preparation.find_need("1"), PrepareNeed::None);
        assert_eq!(preparation.find_need("2"), PrepareNeed::Run);

        preparation.note_run("2");
        assert_eq!(preparation.find_need("2"), PrepareNeed::None);
    }

    #[test]
    fn the_revert_of_a_begun_change_runs_the_earlier_command_again() {
        let edits = [3, 2, 1].map(|id| HookEdit {
            id,
            undoes: None,
            is_new: id > 1,
        });

        for (has_succeeded, was_reverted) in [(true, true), (false, true), (true, false)] {
            let mut preparation = after(&["1"]);
            assert!(!preparation.has_unfinished_successor("1"));
            preparation.note_start();
            if has_succeeded {
                preparation.note_run("2");
            }
            assert!(preparation.has_unfinished_successor("1"));

            preparation.note_end(was_reverted);
            assert!(!preparation.has_unfinished_successor("1"));
            assert_eq!(preparation.find_need("1").is_due(&edits), was_reverted);
        }
    }

    #[test]
    fn only_the_undo_of_a_change_that_the_host_has_passed_skips_a_command() {
        let preparation = after(&["earlier", "present"]);

        // Each case has what the changes from ID 1 on undo, and the last ID that the host has passed.
        for (command, undone, passed, is_due) in [
            ("unknown", vec![None, None, Some(2)], 2, false),
            ("unknown", vec![None, None, Some(2), None], 2, true),
            ("unknown", vec![None, None, None, Some(3)], 1, true),
            ("unknown", vec![None, None, Some(2), Some(3)], 3, true),
            (
                "unknown",
                vec![None, None, Some(2), None, Some(4)],
                2,
                false,
            ),
            ("earlier", vec![None, None], 2, false),
            ("earlier", vec![None, None, Some(2), None], 2, false),
            ("earlier", vec![None, None, None, None, Some(4)], 2, true),
        ] {
            let mut edits = Vec::new();
            for (id, &undoes) in (1_u64..).zip(&undone) {
                let is_new = id > passed;
                edits.insert(0, HookEdit { id, undoes, is_new });
            }

            let need = preparation.find_need(command);
            assert_eq!(need.is_due(&edits), is_due, "{command} {undone:?}");
        }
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
