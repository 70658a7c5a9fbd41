//! Delays the tries of values that keep failing.
//!
//! Any write of a hook's keys may be the correction, so it ends a halt, and the failed host tries
//! it. If that fails too while the failed values remain, the halt lasts for a growing delay, whatever
//! else is written. These events end the delay:
//!
//! - A key that had a failed value is written, or the hook's file is edited.
//! - Somebody waits for the hosts, or undoes a change.
//! - The failed host passes, or has nothing to lose because its rollback has failed.
//!
//! While the failed host is gone, a try would bring the failed values to a second host. Then only a
//! write of a key that had a failed value ends the halt.

use std::collections::BTreeSet;
use std::ops::Range;

use oxetcd_fleet::rollout::history::{ChangeHistory, KeyChange};
use oxetcd_fleet::rollout::state::{Backoff, FleetState, Halt, Participant, Rollout, RolloutState};
use oxetcd_fleet::rollout::{Group, KeyScope, Phase};

use super::focus::Focus;
use super::observations::Observations;

/// The shortest first delay. Each further failure doubles the delay.
const DELAY_SECONDS_MIN: u64 = 30;

const DELAY_SECONDS_MAX: u64 = 60 * 60;

/// The ratio of the first delay to the duration of the failed try.
const DELAY_FACTOR: u64 = 10;

/// The number of writes of one key that count as corrections. A key that changes more often, and
/// never helps, was probably written at the time of the bad value only by chance.
const CORRECTIONS_MAX: u8 = 10;

/// The maximum number of keys whose writes are counted. Each write of a further key is a correction.
const COUNTED_KEYS_MAX: usize = 256;

/// The maximum number of changes with failed values. Beyond that, no try is delayed, because a
/// correction could not be recognized.
const FAILED_CHANGES_MAX: usize = 256;

/// Returns the backoff for `halt`, which a failed turn of `failed` has caused.
pub(super) fn count_failure(
    group: &Group,
    rollout: &Rollout,
    failed: &Participant,
    halt: &Halt,
    history: &dyn ChangeHistory,
) -> Backoff {
    let scope = halt.hook.scope(group);
    let index = halt.view.index;
    let last_passed = failed.installed.index.unwrap_or(0);

    let earlier = rollout.halts().next();
    let earlier = earlier.filter(|earlier| last_passed <= earlier.view.index);
    let mut backoff = earlier
        .and_then(|earlier| earlier.backoff.clone())
        .unwrap_or_default();
    backoff.retry_at = None;
    backoff.awaits_correction = false;

    // Leave out a try that has begun before the last correction, because it lacked that correction.
    if index <= backoff.corrected_after {
        return backoff;
    }

    if backoff.failures == 0 {
        backoff.failed_changes = list_last_changes(last_passed..index, &scope, history);
        backoff.first_failed = index;
    }
    backoff.failures = backoff.failures.saturating_add(1);
    note_changes(&mut backoff, &scope, history);

    // A client that waits for the hosts sends a probe right after its write.
    let turn_revision = failed.turn().map_or(0, |turn| turn.revision);
    let is_probed = rollout.probe > turn_revision;
    let has_awaited_write = index <= backoff.urgent_after
        || is_probed
            && list_changes_from(index, 0, &scope, history)
                .next()
                .is_some();
    if backoff.failures < 2 || has_awaited_write {
        return backoff;
    }

    if keeps_failed_value(&backoff, &scope, history) || failed.has_edited_file() {
        let duration = halt.time.saturating_sub(failed.attempt.began.at);
        backoff.retry_at = Some(halt.time + to_delay(duration, backoff.failures));
    }
    backoff
}

/// Returns the backoff for `halt`, which the loss of the host `failed` in its turn has caused.
pub(super) fn count_loss(
    group: &Group,
    rollout: &Rollout,
    failed: &Participant,
    halt: &Halt,
    history: &dyn ChangeHistory,
) -> Backoff {
    let backoff = count_failure(group, rollout, failed, halt, history);
    Backoff {
        awaits_correction: keeps_failed_value(&backoff, &halt.hook.scope(group), history),
        ..backoff
    }
}

/// Ends each delay that is over, or that an event has cut short.
pub(super) fn observe(state: &mut FleetState, observed: &Observations<'_>, focus: Focus<'_>) {
    let before = state.clone();

    for (group, rollout) in focus.list_rollouts(&before) {
        let Some(halt) = rollout.halts().next() else {
            continue;
        };
        let Some(backoff) = &halt.backoff else {
            continue;
        };

        let is_gone = state.is_silent(&halt.host) || !rollout.participants.contains_key(&halt.host);
        let updated = update(group, rollout, (halt, is_gone), backoff.clone(), observed);
        if updated.as_ref() == Some(backoff) {
            continue;
        }

        // No host has tried the versions before a correction, and those still have the failed values.
        let rollout = &mut state.rollouts[group];
        if let (RolloutState::Halted { halt }, Some(updated)) = (&mut rollout.state, &updated)
            && backoff.awaits_correction
        {
            halt.view.index = halt.view.index.max(updated.corrected_after);
        }
        rollout.set_backoff(updated);
    }
}

/// Lets the failed host try the newest keys at once, because a client waits for them.
pub(super) fn end_delay(rollout: &mut Rollout) {
    if let Some(backoff) = rollout.active_halt().and_then(|halt| halt.backoff.clone()) {
        rollout.set_backoff(Some(Backoff {
            retry_at: None,
            ..backoff
        }));
    }
}

/// Returns the present state of `backoff`, or `None` if the failures have ended. `is_gone` says
/// whether the failed host is silent or forgotten.
fn update(
    group: &Group,
    rollout: &Rollout,
    (halt, is_gone): (&Halt, bool),
    mut backoff: Backoff,
    observed: &Observations<'_>,
) -> Option<Backoff> {
    let failed = rollout.participants.get(&halt.host);
    let last_passed = failed.and_then(|failed| failed.installed.index);
    let has_passed = last_passed.unwrap_or(0).max(rollout.succeeded_index()) > halt.view.index;
    if has_passed || failed.is_some_and(|failed| failed.hook.file != halt.hook.file) {
        return None;
    }

    let scope = halt.hook.scope(group);
    note_changes(&mut backoff, &scope, observed.history);
    backoff.awaits_correction = is_gone
        && rollout.active_halt().is_some()
        && keeps_failed_value(&backoff, &scope, observed.history);

    // The upper bound ends a delay that was set by a leader whose clock was ahead.
    let now = observed.unix_time;
    let is_pending = backoff
        .retry_at
        .is_some_and(|time| now < time && time <= now + DELAY_SECONDS_MAX);
    if !is_pending || failed.is_none_or(|failed| failed.phase() == Phase::Failed) {
        backoff.retry_at = None;
    }
    Some(backoff)
}

/// Returns whether the keys still have a failed value, whose correction could be recognized.
fn keeps_failed_value(backoff: &Backoff, scope: &KeyScope, history: &dyn ChangeHistory) -> bool {
    let is_unchanged = |key: &String| backoff.rewrites.get(key) <= Some(&CORRECTIONS_MAX);
    let failed_keys = list_failed_keys(backoff, scope, history);
    backoff.failures > 0 && failed_keys.iter().any(is_unchanged)
}

/// Looks for corrections and urgent changes among those that `backoff` does not account for yet.
fn note_changes(backoff: &mut Backoff, scope: &KeyScope, history: &dyn ChangeHistory) {
    let new = list_changes_from(backoff.first_failed, backoff.last_change, scope, history);
    let new = Vec::from_iter(new);
    if new.is_empty() {
        return;
    }

    let failed_keys = list_failed_keys(backoff, scope, history);
    for change in new.iter().rev() {
        backoff.last_change = change.id;

        if change.undo_on_failure || change.undoes.is_some() {
            backoff.urgent_after = change.since;
            backoff.retry_at = None;
        }
        if count_rewrites(backoff, change, &failed_keys) {
            backoff.corrected_after = change.since;
            backoff.failures = 0;
            backoff.retry_at = None;
        }
    }
}

/// Counts the `failed_keys` that `change` writes, and returns whether it may be a correction.
fn count_rewrites(
    backoff: &mut Backoff,
    change: &KeyChange,
    failed_keys: &BTreeSet<String>,
) -> bool {
    let mut is_correction = false;

    for key in change.keys.keys().filter(|key| failed_keys.contains(*key)) {
        let known = backoff.rewrites.get(key);
        let count = known.map_or(1, |count| count.saturating_add(1));
        if known.is_some() || backoff.rewrites.len() < COUNTED_KEYS_MAX {
            backoff.rewrites.insert(key.clone(), count);
        }
        is_correction |= count <= CORRECTIONS_MAX;
    }
    is_correction
}

/// Lists the IDs of the last change of each key in `scope` between two store indexes.
fn list_last_changes(
    indexes: Range<u64>,
    scope: &KeyScope,
    history: &dyn ChangeHistory,
) -> Vec<u64> {
    let mut keys = BTreeSet::new();
    let mut ids = Vec::new();

    let changes = list_changes_from(indexes.start, 0, scope, history);
    for change in changes.filter(|change| change.since < indexes.end) {
        let known_count = keys.len();
        keys.extend(change.keys.into_keys());
        if keys.len() > known_count {
            ids.push(change.id);
        }
        if ids.len() > FAILED_CHANGES_MAX {
            return Vec::new();
        }
    }
    ids
}

/// Lists the keys that were written between the last success and the first failure.
fn list_failed_keys(
    backoff: &Backoff,
    scope: &KeyScope,
    history: &dyn ChangeHistory,
) -> BTreeSet<String> {
    let ids = backoff.failed_changes.iter();
    ids.filter_map(|id| history.find_change(*id))
        .flat_map(|change| change.keys.into_keys())
        .filter(|key| scope.watches(scope.api, key))
        .collect()
}

/// Lists the changes of `scope` that follow both the store index `index` and the change `id`, newest first.
fn list_changes_from(
    index: u64,
    id: u64,
    scope: &KeyScope,
    history: &dyn ChangeHistory,
) -> impl Iterator<Item = KeyChange> {
    history
        .list_changes(id)
        .filter(|change| change.api == scope.api)
        .take_while(move |change| change.since >= index)
        .filter(|change| change.is_watched_by(scope))
}

/// Returns the delay in seconds after the second or a later failure, whose try took `duration` seconds.
fn to_delay(duration: u64, failures: u8) -> u64 {
    let first = duration.saturating_mul(DELAY_FACTOR).max(DELAY_SECONDS_MIN);
    let growth = 2_u64.saturating_pow(u32::from(failures) - 2);
    first.saturating_mul(growth).min(DELAY_SECONDS_MAX)
}
