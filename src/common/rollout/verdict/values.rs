//! The rule for a value of a file that another write has replaced during the job.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::history::{ByteString, HistoryEntry};
use oxetcd_fleet::rollout::{ChangeOutcome, Supersession};

/// The reason why the replacement of a value fails the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueLoss {
    /// The history lacks the write.
    Unrecorded,
    /// The value came from the change with this ID, which was undone.
    Undone(u64),
    /// The change with this ID has replaced the value, and has not succeeded.
    Replaced(u64),
}

/// Returns the first of the keys that differ from the file for which the job must fail. `later` has
/// the changes since the job's write, newest first.
pub(super) fn find_lost_value<'a>(
    differing: &'a [ByteString],
    later: &[HistoryEntry],
) -> Option<(&'a ByteString, ValueLoss)> {
    let mut writers = BTreeMap::<&ByteString, Vec<&HistoryEntry>>::new();
    for change in later {
        for diff in &change.keys {
            writers.entry(&diff.key).or_default().push(change);
        }
    }

    differing.iter().find_map(|key| {
        let writers = writers.get(key).map_or(&[][..], Vec::as_slice);
        Some((key, find_loss(writers)?))
    })
}

/// Judges the changes that have written one key since the job did, newest first.
fn find_loss(writers: &[&HistoryEntry]) -> Option<ValueLoss> {
    if writers.is_empty() {
        return Some(ValueLoss::Unrecorded);
    }

    // Drop each later change that was undone, together with its undo.
    let mut standing = Vec::new();
    let mut undone = BTreeSet::new();
    for change in writers {
        match change.undoes {
            _ if undone.contains(&change.id) => {}
            Some(id) if writers.iter().any(|other| other.id == id) => {
                undone.insert(id);
            }
            Some(id) => return Some(ValueLoss::Undone(id)),
            None => standing.push(change),
        }
    }

    let last = standing.first()?;
    match last.outcome {
        // A change without an outcome has no hook, or is as new as one that is still in progress.
        // The job has already waited for the changes that began before its file was in force.
        None
        | Some(
            ChangeOutcome::InProgress
            | ChangeOutcome::Succeeded
            | ChangeOutcome::Superseded {
                result: Supersession::LaterApplied,
                ..
            },
        ) => None,
        Some(ChangeOutcome::Failed { .. } | ChangeOutcome::Superseded { .. }) => {
            Some(ValueLoss::Replaced(last.id))
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::history::KeyDiff;
    use oxetcd_fleet::rollout::AutomaticUndo;

    use super::*;

    fn good(id: u64) -> HistoryEntry {
        HistoryEntry {
            id,
            keys: vec![KeyDiff {
                key: "/a/b".into(),
                ..KeyDiff::default()
            }],
            outcome: Some(ChangeOutcome::Succeeded),
            ..HistoryEntry::default()
        }
    }

    fn bad(id: u64) -> HistoryEntry {
        let failed = ChangeOutcome::Failed {
            suspects: Vec::new(),
            undo: AutomaticUndo::NotRequested,
        };
        HistoryEntry {
            outcome: Some(failed),
            ..good(id)
        }
    }

    fn undo(id: u64, undone: u64) -> HistoryEntry {
        HistoryEntry {
            undoes: Some(undone),
            ..good(id)
        }
    }

    #[test]
    fn only_a_successful_change_may_replace_a_value() {
        // The file's value is from change 1.
        for (later, is_lost) in [
            (vec![], true),
            (vec![good(3)], false),
            (vec![bad(3)], true),
            (vec![good(4), bad(3)], false),
            (vec![undo(3, 1)], true),
            (vec![good(4), undo(3, 1)], true),
            (vec![undo(5, 4), bad(4), good(3)], false),
            (vec![undo(5, 4), good(4), bad(3)], true),
            (vec![undo(5, 4), undo(4, 3), bad(3)], true),
        ] {
            assert_eq!(
                find_lost_value(&["/a/b".into()], &later).is_some(),
                is_lost,
                "{later:?}"
            );
        }
    }
}
