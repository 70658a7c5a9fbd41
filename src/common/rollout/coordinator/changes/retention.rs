//! Limits the number of `ChangeRecord`s. Each class of records has its own limit, so that a burst of
//! other changes neither cancels an automatic undo, nor takes an outcome from a waiting client.

use std::collections::{BTreeMap, BTreeSet};

use oxetcd_fleet::rollout::history::KeyChange;
use oxetcd_fleet::rollout::state::{ChangeRecord, FleetState};

/// The maximum number of records of ordinary writes, and that of such writes that have failed on a host.
const WRITES_MAX: usize = 128;

/// The share of the writes of the same keys in each of those limits. A busy key thus displaces its
/// own outcomes, and not those of other keys.
const REPETITIONS_MAX: usize = 16;

/// The maximum number of records in each of the other classes.
const APPLIES_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RecordClass {
    Write,
    FailedWrite,
    /// An undo, or an apply that is undone if it fails.
    Guarded,
    OpenApply,
    EndedApply,
}

impl RecordClass {
    fn of(record: &ChangeRecord) -> Self {
        if record.is_write && record.list_failures().next().is_some() {
            Self::FailedWrite
        } else if record.is_write {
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
        if matches!(self, Self::Write | Self::FailedWrite) {
            WRITES_MAX
        } else {
            APPLIES_MAX
        }
    }
}

/// The room that is left in one class, while its records are admitted in the order of their value.
struct Allowance {
    left: usize,
    /// The number of admitted records, by the digest of their keys.
    repetitions: BTreeMap<u64, usize>,
}

impl Allowance {
    fn of(class: RecordClass) -> Self {
        Self {
            left: class.limit(),
            repetitions: BTreeMap::new(),
        }
    }

    fn admit(&mut self, keys_digest: Option<u64>) -> bool {
        if self.left == 0 {
            return false;
        }

        if let Some(digest) = keys_digest {
            let count = self.repetitions.entry(digest).or_default();
            if *count == REPETITIONS_MAX {
                return false;
            }
            *count += 1;
        }
        self.left -= 1;
        true
    }
}

/// Returns the IDs of the ordinary writes in `new`, which begins with the newest, that fit within the limits.
pub(super) fn select_writes(new: &[KeyChange]) -> BTreeSet<u64> {
    let mut allowance = Allowance::of(RecordClass::Write);
    let writes = new.iter().filter(|change| change.is_write);
    let admitted = writes.filter(|change| allowance.admit(change.keys_digest));
    admitted.map(|change| change.id).collect()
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
        ranks.push((is_open, is_current, record.ended_at, id, record.keys_digest));
    }

    for (class, mut ranks) in classes {
        ranks.sort_unstable();
        let mut allowance = Allowance::of(class);
        for (.., id, keys_digest) in ranks.into_iter().rev() {
            if !allowance.admit(keys_digest) {
                state.changes.remove(&id);
            }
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
    fn a_busy_key_displaces_only_its_own_outcomes() {
        let write = |keys_digest, id| ChangeRecord {
            is_write: true,
            keys_digest: Some(keys_digest),
            ..ended(id)
        };

        let mut state = FleetState::default();
        state.changes.insert(1, write(7, 1));
        for id in 2..1000 {
            state.changes.insert(id, write(8, id));
        }

        drop_old_records(&mut state);
        let expected = Vec::from_iter([1].into_iter().chain(984..1000));
        assert_eq!(Vec::from_iter(state.changes.keys().copied()), expected);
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
