//! Bounds the audit log. Each class of records has a window, from which the oldest records are
//! evicted. From cluster version 10 on, an evicted change is retained while rollouts need it, so
//! that writes of other keys cannot cancel its undo. The log then has gaps before the window.
//!
//! These rules read `last_change` and the fields `outcome`, `undo_on_failure`, `undoes` and
//! `undone_by` of the coordinator's records. All releases of a cluster version must therefore decode
//! those records alike.

use std::sync::Arc;

use bytes::Bytes;

use oxetcd_fleet::rollout::state::{ChangeRecord, FleetState};

use super::codec::decode_record;
use super::log::{AuditLog, RETAINED};
use super::record::RecordClass;
use crate::Store;
use crate::migrate::Rule;

/// The maximum number of records in the window of each [`RecordClass`].
pub(super) const RECORDS_MAX: usize = 10_000;

/// The maximum number of retained changes. It exceeds the number of records that the coordinator keeps.
pub(super) const RETAINED_MAX: usize = 1024;

/// The reason to retain a change. If the retained changes exceed their limits, the lowest go first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    /// The change has an outcome. It may still be reported, suspected of a failure, or undone by hand.
    Ended,
    Open,
    /// The change may yet be undone automatically, or it is part of an unfinished undo.
    Guarded,
}

impl Store {
    /// Evicts the oldest records of `class` until its window is within its limits.
    pub(super) fn evict_records(&mut self, class: RecordClass) {
        let bytes_max = class.bytes_max(self.record_bytes_max());
        let retains = class == RecordClass::Keys && self.follows(Rule::NeededChangesAreRetained);
        let state = self.records.state();

        while let Some((id, encoded)) = self.audit.pop_excess(class, bytes_max) {
            if !retains {
                continue;
            }

            if is_needed(state, id, &encoded) {
                self.audit.last_retained = id;
                self.audit.push(class, id, encoded);
                self.audit.trim_retained(state, bytes_max);
            } else {
                self.audit.note_removals(&encoded);
            }
        }
    }
}

impl AuditLog {
    /// Removes and returns the oldest record in the window of `class`, if the window exceeds a limit.
    fn pop_excess(&mut self, class: RecordClass, bytes_max: usize) -> Option<(u64, Bytes)> {
        let window = &mut Arc::make_mut(&mut self.queues)[class as usize];
        if window.records.len() <= RECORDS_MAX && window.bytes <= bytes_max {
            return None;
        }
        window.pop()
    }

    /// Drops the retained changes that are no longer needed, and those beyond the limits.
    fn trim_retained(&mut self, state: &FleetState, bytes_max: usize) {
        let queue = &mut Arc::make_mut(&mut self.queues)[RETAINED];
        let mut ranks: Vec<_> = (queue.records.iter())
            .map(|(id, encoded)| (find_need(state, *id), *id, encoded.len()))
            .collect();
        ranks.sort_unstable();

        // Admit the greatest need first, and among equal ones the newest change.
        let mut kept = Vec::new();
        let mut bytes = 0;
        for (need, id, size) in ranks.into_iter().rev() {
            if need.is_some() && kept.len() < RETAINED_MAX && bytes + size <= bytes_max {
                kept.push(id);
                bytes += size;
            }
        }

        kept.sort_unstable();
        let is_kept = |id: u64| kept.binary_search(&id).is_ok();
        let dropped = queue.records.iter().filter(|(id, _)| !is_kept(*id));
        let dropped = Vec::from_iter(dropped.map(|(_, encoded)| encoded.clone()));
        queue.retain(is_kept);

        for encoded in &dropped {
            self.note_removals(encoded);
        }
    }

    /// Remembers the keys that a dropped change has removed, or may have if it lacks their values or names.
    fn note_removals(&mut self, encoded: &Bytes) {
        let Ok(record) = decode_record(encoded) else {
            return;
        };
        for diff in record.keys.iter().filter(|diff| diff.after.is_none()) {
            let removals = &mut Arc::make_mut(&mut self.dropped_removals)[record.api as usize];
            removals.insert(&diff.key, record.index);
        }
        if record.is_truncated {
            let removals = &mut Arc::make_mut(&mut self.dropped_removals)[record.api as usize];
            removals.insert_unknown(record.index);
        }
    }
}

/// Returns whether a change that leaves the window is to be retained.
fn is_needed(state: &FleetState, id: u64, encoded: &Bytes) -> bool {
    if id <= state.last_change {
        return state.changes.contains_key(&id);
    }

    // The leader has not processed this change. In a cluster without hooks it never does, so only
    // retain what an undo depends on.
    decode_record(encoded).is_ok_and(|record| record.undo_as.is_some() || record.undoes.is_some())
}

/// Returns why the retained change `id` is still needed, if it is.
fn find_need(state: &FleetState, id: u64) -> Option<Need> {
    if id > state.last_change {
        return Some(Need::Guarded);
    }

    let change = state.changes.get(&id)?;
    let undo = change.undone_by.and_then(|undo| state.changes.get(&undo));
    Some(if undo.is_some_and(ChangeRecord::is_in_progress) {
        Need::Guarded
    } else if !change.is_in_progress() {
        Need::Ended
    } else if change.undo_on_failure || change.undoes.is_some() {
        Need::Guarded
    } else {
        Need::Open
    })
}
