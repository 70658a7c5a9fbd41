//! Reads new key changes from the change history, and creates `ChangeRecord`s for them. Each record
//! tracks whether the hosts apply one change successfully.

use std::borrow::Cow;

use std::collections::BTreeMap;

use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::state::{ChangeRecord, FleetState, Participant, Replacement};

use super::hooks::FleetHooks;
use super::retention::{drop_old_records, select_writes};
use super::sources::may_lack_loads;
use super::trials;
use super::unreported::covers_unreported;
use crate::coordinator::focus::Focus;
use crate::coordinator::observations::Observations;
use crate::coordinator::pauses;

/// The time span, in seconds, that the coordinator looks back when it reads the change history for
/// the first time. The outcome of older changes is not tracked.
const FIRST_CHANGE_AGE_MAX: u64 = 10 * 60;

/// Creates a record for each new change to keys that a hook watches. If a new change overwrites a
/// change in progress, marks the earlier change as replaced.
///
/// Call this before processing a host's request. Each record notes which hooks were already failing
/// before the change, and the request could overwrite that information.
pub(in crate::coordinator) fn take_new_changes(
    state: &mut FleetState,
    observed: &Observations<'_>,
) {
    let before = state.clone();
    let fleet = FleetHooks::new(&before, observed.hook_reports);
    complete_coverage(state, fleet, observed);

    let new = Vec::from_iter(observed.history.list_changes(before.last_change));
    let Some(newest) = new.first() else {
        return;
    };
    state.last_change = newest.id;

    let kept_writes = select_writes(&new);
    let mut in_progress: BTreeMap<u64, KeyChange> = before
        .list_changes_in_progress()
        .filter_map(|(&id, _)| Some((id, observed.history.find_change(id)?)))
        .collect();

    for change in new.into_iter().rev() {
        for earlier in in_progress.values() {
            note_replacement(state, fleet, earlier, &change);
        }
        if let Some(undone) = change.undoes.and_then(|id| state.changes.get_mut(&id)) {
            undone.undone_by = Some(change.id);
        }
        pauses::note_change(state, observed.history, &change);

        let is_displaced = change.is_write && !kept_writes.contains(&change.id);
        let predates_fleet =
            before.last_change == 0 && change.time + FIRST_CHANGE_AGE_MAX < observed.unix_time;
        if change.is_legacy || is_displaced || predates_fleet {
            continue;
        }

        let record = ChangeRecord {
            since: change.since,
            is_write: change.is_write,
            keys_digest: if change.is_write {
                change.keys_digest
            } else {
                None
            },
            undo_on_failure: change.undo_on_failure,
            undoes: change.undoes,
            first: change.first.clone(),
            ..ChangeRecord::default()
        };
        if let Some(mut record) = cover_hooks(record, &change, fleet, observed.history) {
            record.exposed = fleet.list_exposed(&record, observed);
            if let Some(last_lost) = find_restored_halt(&before, &record) {
                record.recover(last_lost);
            }
            state.changes.insert(change.id, record);
            in_progress.insert(change.id, change);
        }
    }

    drop_old_records(state);
}

/// Returns the index of a halt that a restore has extended past a new change. That happens if the
/// backup has the change, but not yet its record. The change cannot have caused such a halt.
fn find_restored_halt(state: &FleetState, record: &ChangeRecord) -> Option<u64> {
    record.covered.iter().find_map(|covered| {
        let rollout = state.rollouts.get(&covered.group)?;
        let index = rollout.active_halt()?.view.index;
        let was_restored = rollout
            .participants
            .values()
            .any(Participant::is_unconfirmed);
        (was_restored && index > record.since).then_some(index)
    })
}

/// Recomputes which hooks an unfinished change affects, if its record may lack some. For example,
/// hosts may not have reported their hooks when the change was recorded.
fn complete_coverage(state: &mut FleetState, fleet: FleetHooks<'_>, observed: &Observations<'_>) {
    let incomplete = fleet
        .state
        .list_changes_in_progress()
        .filter(|(_, record)| {
            record.lacks_reports
                || fleet.has_unreported()
                || covers_unreported(record)
                || may_lack_loads(record)
        });

    for (&id, record) in incomplete {
        let change = observed.history.find_change(id).unwrap_or_default();
        match cover_hooks(record.clone(), &change, fleet, observed.history) {
            Some(record) => state.changes.insert(id, record),
            None => state.changes.remove(&id),
        };
    }
}

/// Adds to `record` every hook that watches a key in `change`. Returns `None` if it is certain that
/// no hook watches those keys.
fn cover_hooks(
    mut record: ChangeRecord,
    change: &KeyChange,
    fleet: FleetHooks<'_>,
    history: &dyn ChangeHistory,
) -> Option<ChangeRecord> {
    for hook in fleet.list() {
        if change.is_watched_by(&hook.scope()) {
            record.cover(hook.group, hook.host);
        }
    }
    fleet.cover_loads(&mut record, change);
    fleet.cover_site_loads(&mut record, change, history);
    fleet.cover_arrivals(&mut record, change);
    fleet.cover_unreported(&mut record, change);
    record.lacks_reports = fleet.reports.is_incomplete;

    let mut record = Cow::Owned(record);
    trials::observe(&mut record, fleet, Focus::All);
    fleet.note_first(&mut record);

    let is_watched = record.lacks_reports || !record.covered.is_empty();
    is_watched.then_some(record.into_owned())
}

/// Marks the `earlier` change as replaced if `later` modifies any of the same keys.
fn note_replacement(
    state: &mut FleetState,
    fleet: FleetHooks<'_>,
    earlier: &KeyChange,
    later: &KeyChange,
) {
    let mut shared = later
        .keys
        .iter()
        .filter_map(|(key, new)| Some((earlier.keys.get(key)?, new)))
        .peekable();
    if earlier.api != later.api || shared.peek().is_none() {
        return;
    }
    let Some(record) = state.changes.get_mut(&earlier.id) else {
        return;
    };

    let is_reversal = shared.any(|(old, new)| new.after == old.before);
    if record.replacement.is_some_and(|first| first.is_reversal) {
        return;
    }

    // Overwrite the ID of any previous replacement. A client that waits for `earlier` uses this ID
    // to find the change that wrote the current values.
    record.replacement = Some(Replacement {
        id: later.id,
        since: record.replacement.map_or(later.since, |first| first.since),
        is_reversal,
    });

    // Record the running turns now, because the next request may end one for the newer values.
    let mut updated = Cow::Borrowed(&*record);
    trials::observe(&mut updated, fleet, Focus::All);
    *record = updated.into_owned();
}
