//! Bounds the audit log. Each class of records has a window, from which the oldest records are
//! evicted. From cluster version 10 on, an evicted change is retained while rollouts need it, so
//! that writes of other keys cannot cancel its undo. The log then has gaps before the window.
//!
//! From cluster version 11 on, an evicted change is also retained until a later one has the same
//! keys. So a busy key displaces its own older changes, but not the last change of another key.
//!
//! These rules read `last_change` and the fields `outcome`, `undo_on_failure`, `undoes` and
//! `undone_by` of the coordinator's records. All releases of a cluster version must therefore decode
//! those records alike.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use oxetcd_fleet::rollout::state::{ChangeRecord, FleetState};

use super::codec::decode_record;
use super::log::{AuditLog, RETAINED};
use super::record::{AuditRecord, RecordClass};
use crate::Store;
use crate::migrate::Rule;

/// The maximum number of records in the window of each [`RecordClass`].
pub(super) const RECORDS_MAX: usize = 10_000;

/// The maximum number of retained changes at cluster version 10. The coordinator keeps no more records.
pub(super) const RETAINED_MAX: usize = 1024;

/// The number of retained changes that a trim leaves, from cluster version 11 on.
pub(super) const TRIMMED_MAX: usize = 4096;

/// The number of further changes that cause the next trim. A flood of new keys thus pays for one
/// trim in this many writes.
const TRIM_SLACK: usize = 1024;

/// The sixteenths of the smallest member's capacity that a window may take, and so may the retained
/// changes. With the history of v2 events, that is the half which the quota leaves for histories.
const CAPACITY_SIXTEENTHS: u64 = 3;

/// The limits on the size of a window, and of the retained changes, in bytes.
#[derive(Clone, Copy)]
struct ByteLimits {
    /// The limit that the smallest member's memory sets. It is at most `highest`. Neither a window's
    /// oldest record nor the changes that are rolling out count towards it.
    usual: usize,
    /// The limit for all records.
    highest: usize,
}

/// The reason to retain a change. If the retained changes exceed their limits, the lowest go first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    /// No later change has the same keys, so it may still be undone by hand.
    Last,
    /// The change has an outcome. It may still be reported, suspected of a failure, or undone by hand.
    Ended,
    Open,
    /// The change may yet be undone automatically, or it is part of an unfinished undo.
    Guarded,
}

impl Store {
    /// Evicts the oldest records of `class` until its window is within its limits.
    pub(super) fn evict_records(&mut self, class: RecordClass) {
        let limits = self.find_byte_limits(class);
        let retains_needed = self.follows(Rule::NeededChangesAreRetained);
        let retains_last = self.follows(Rule::LastChangesAreRetained);
        let state = self.records.state();

        while let Some((id, encoded)) = self.audit.pop_excess(class, limits) {
            if class != RecordClass::Keys {
                continue;
            }
            let Ok(record) = decode_record(&encoded) else {
                continue;
            };

            if !retains_needed {
                self.audit.forget(&record);
            } else if is_needed(state, &record) || retains_last && self.audit.is_last(&record) {
                self.audit.last_retained = id;
                self.audit.push(class, id, encoded);
                if retains_last {
                    self.audit.trim_last_changes(state, limits);
                } else {
                    let rank = |id, _: &Bytes| find_need(state, id);
                    self.audit
                        .trim_retained(&BTreeSet::new(), rank, RETAINED_MAX, limits);
                }
            } else {
                self.audit.drop_change(&record);
            }
        }
    }

    /// Returns the limits of `class`. They are equal below cluster version 11, which records no capacities.
    fn find_byte_limits(&self, class: RecordClass) -> ByteLimits {
        let highest = class.bytes_max(self.record_bytes_max());
        let shares = (self.capacities())
            .filter_map(|(_, bytes)| usize::try_from(bytes / 16 * CAPACITY_SIXTEENTHS).ok());
        let usual = shares.fold(highest, usize::min);
        ByteLimits { usual, highest }
    }
}

impl AuditLog {
    /// Removes and returns the oldest record in the window of `class`, if the window exceeds a limit.
    fn pop_excess(&mut self, class: RecordClass, limits: ByteLimits) -> Option<(u64, Bytes)> {
        let window = &mut Arc::make_mut(&mut self.queues)[class as usize];

        // Leave the oldest record out, so that a large change lasts as many later writes as a small one.
        let (_, oldest) = window.records.front()?;
        let fits = window.bytes <= limits.highest && window.bytes - oldest.len() <= limits.usual;
        if window.records.len() <= RECORDS_MAX && fits {
            return None;
        }
        window.pop()
    }

    /// Returns whether no later change has the same keys as `record`.
    fn is_last(&self, record: &AuditRecord) -> bool {
        let digest = record.digest_keys();
        let later = (
            Bound::Excluded((digest, record.id)),
            Bound::Included((digest, u64::MAX)),
        );
        self.changes_by_keys.range(later).next().is_none()
    }

    /// Trims the retained changes by the rules of cluster version 11, if they exceed a limit.
    fn trim_last_changes(&mut self, state: &FleetState, limits: ByteLimits) {
        let queue = &self.queues[RETAINED];
        let is_few = queue.records.len() <= TRIMMED_MAX + TRIM_SLACK;
        if is_few && queue.bytes <= limits.usual {
            return;
        }

        let rolling_out = self.list_rolling_out(state);
        let positions = (rolling_out.iter())
            .flat_map(|id| queue.records.binary_search_by_key(id, |(id, _)| *id));
        let exempt: usize = positions.map(|at| queue.records[at].1.len()).sum();
        if is_few && queue.bytes <= limits.highest.min(limits.usual + exempt) {
            return;
        }

        // The IDs of each digest ascend, so the map keeps the last one.
        let last_ids = BTreeMap::from_iter(self.changes_by_keys.iter().copied());
        let mut last_ids = Vec::from_iter(last_ids.into_values());
        last_ids.sort_unstable();

        let rank = |id: u64, encoded: &Bytes| {
            let is_unneeded = id > state.last_change
                && !decode_record(encoded).is_ok_and(|record| is_needed(state, &record));
            match find_need(state, id) {
                Some(need) if !is_unneeded => Some(need),
                Some(_) | None => last_ids.binary_search(&id).is_ok().then_some(Need::Last),
            }
        };
        self.trim_retained(&rolling_out, rank, TRIMMED_MAX, limits);
    }

    /// Lists the changes that are open, or whose undo is. They must have a record of the
    /// coordinator, because no change would ever end in a cluster without hooks.
    fn list_rolling_out(&self, state: &FleetState) -> BTreeSet<u64> {
        let window = self.queues[RecordClass::Keys as usize].records.iter().rev();
        let unprocessed =
            window.take_while(|(id, _)| *id > state.last_change && !state.changes.is_empty());
        let undos = unprocessed.filter_map(|(_, encoded)| decode_record(encoded).ok()?.undoes);
        let undone = BTreeSet::from_iter(undos);

        let ids = state.changes.keys().copied();
        ids.filter(|id| undone.contains(id) || find_need(state, *id) >= Some(Need::Open))
            .collect()
    }

    /// Drops the retained changes for which `rank` finds no need, and those beyond the limits.
    fn trim_retained(
        &mut self,
        rolling_out: &BTreeSet<u64>,
        rank: impl Fn(u64, &Bytes) -> Option<Need>,
        count_max: usize,
        limits: ByteLimits,
    ) {
        let queue = &mut Arc::make_mut(&mut self.queues)[RETAINED];
        let mut ranks: Vec<_> = (queue.records.iter())
            .map(|(id, encoded)| (rank(*id, encoded), *id, encoded.len()))
            .collect();
        ranks.sort_unstable();

        // Admit the greatest need first, and among equal ones the newest change.
        let mut kept = Vec::new();
        let (mut all_bytes, mut usual_bytes) = (0, 0);
        for (need, id, size) in ranks.into_iter().rev() {
            // Leave a quarter free, so that a flood of large values does not cause a trim for each.
            let quarters = if need == Some(Need::Last) { 3 } else { 4 };
            let usual_size = if rolling_out.contains(&id) { 0 } else { size };
            let fits = all_bytes + size <= limits.highest / 4 * quarters
                && usual_bytes + usual_size <= limits.usual / 4 * quarters;

            if need.is_some() && kept.len() < count_max && fits {
                kept.push(id);
                all_bytes += size;
                usual_bytes += usual_size;
            }
        }

        kept.sort_unstable();
        let is_kept = |id: u64| kept.binary_search(&id).is_ok();
        let dropped = queue.records.iter().filter(|(id, _)| !is_kept(*id));
        let dropped = Vec::from_iter(dropped.map(|(_, encoded)| encoded.clone()));
        queue.retain(is_kept);

        for record in dropped.iter().flat_map(decode_record) {
            self.drop_change(&record);
        }
    }

    fn forget(&mut self, record: &AuditRecord) {
        self.changes_by_keys
            .remove(&(record.digest_keys(), record.id));
    }

    /// Forgets a change, but remembers the keys that it has removed, or may have if it lacks their values or names.
    fn drop_change(&mut self, record: &AuditRecord) {
        self.forget(record);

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

/// Returns whether rollouts need a change that leaves the window.
fn is_needed(state: &FleetState, record: &AuditRecord) -> bool {
    if record.id <= state.last_change {
        return state.changes.contains_key(&record.id);
    }

    // The leader has not processed this change. In a cluster without hooks it never does, so only
    // retain what an undo depends on.
    record.undo_as.is_some() || record.undoes.is_some()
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
