//! Limits the number of `ChangeRecord`s. Each class of records has its own limit, so that a burst of
//! other changes neither cancels an automatic undo, nor takes an outcome from a waiting client.

use std::collections::BTreeMap;

use oxetcd_fleet::rollout::state::{ChangeRecord, FleetState};

/// The maximum number of records of ordinary writes.
pub(super) const WRITES_MAX: usize = 64;

/// The maximum number of records in each of the other classes.
const APPLIES_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RecordClass {
    Write,
    /// An undo, or an apply that is undone if it fails.
    Guarded,
    OpenApply,
    EndedApply,
}

impl RecordClass {
    fn of(record: &ChangeRecord) -> Self {
        if record.is_write {
            Self::Write
        } else if record.undo_on_failure || record.undoes.is_some() {
            Self::Guarded
        } else if record.is_in_progress() {
            Self::OpenApply
        } else {
            Self::EndedApply
        }
    }

    fn limit(self) -> usize {
        if self == Self::Write {
            WRITES_MAX
        } else {
            APPLIES_MAX
        }
    }
}

/// Evicts the records beyond the limit of their class, in this order:
///
/// 1. The changes that have ended, in the order of their ends. A slow change is old when it ends, but its client still waits.
/// 2. The open changes whose values a later change has replaced, oldest first.
/// 3. The other open changes, oldest first.
pub(super) fn drop_old_records(state: &mut FleetState) {
    let mut classes = BTreeMap::<RecordClass, Vec<_>>::new();
    for (&id, record) in &state.changes {
        let is_open = record.is_in_progress();
        let is_current = is_open && record.replacement.is_none();
        let ranks = classes.entry(RecordClass::of(record)).or_default();
        ranks.push((is_open, is_current, record.ended_at, id));
    }

    for (class, mut ranks) in classes {
        ranks.sort_unstable();
        for (.., id) in ranks.iter().rev().skip(class.limit()) {
            state.changes.remove(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use oxetcd_fleet::rollout::ChangeOutcome;
    use oxetcd_fleet::rollout::state::Replacement;

    use super::*;

    fn open() -> ChangeRecord {
        ChangeRecord {
            outcome: ChangeOutcome::InProgress,
            ..ChangeRecord::default()
        }
    }

    fn ended(revision: u64) -> ChangeRecord {
        ChangeRecord {
            outcome: ChangeOutcome::Succeeded,
            ended_at: Some(revision),
            ..ChangeRecord::default()
        }
    }

    fn guarded(record: ChangeRecord) -> ChangeRecord {
        ChangeRecord {
            undo_on_failure: true,
            ..record
        }
    }

    #[test]
    fn an_awaited_record_outlasts_a_burst_of_later_changes() {
        let replaced = ChangeRecord {
            replacement: Some(Replacement {
                id: 2000,
                since: 1,
                is_reversal: false,
            }),
            ..open()
        };

        for (awaited, later) in [
            (guarded(open()), open()),
            (guarded(open()), guarded(ended(5))),
            (guarded(ended(5)), ended(9)),
            (guarded(ended(9)), guarded(ended(5))),
            (open(), replaced),
            (ended(5), open()),
            (ended(9), ended(5)),
        ] {
            let mut state = FleetState::default();
            state.changes.insert(1, awaited.clone());
            for id in 2..1000 {
                state.changes.insert(id, later.clone());
            }

            drop_old_records(&mut state);
            assert!(state.changes.contains_key(&1), "{awaited:?} {later:?}");
            assert!(state.changes.len() <= 257, "{awaited:?} {later:?}");
        }
    }
}
