//! Recognizes an apply that restores the state before an open change.
//!
//! Such an apply must not queue, or all hosts would first get the change that the operator has
//! abandoned. Once the old values are back, a host that has not begun that change has nothing to do.

use std::collections::BTreeMap;

use oxetcd_fleet::history::{ByteString, HistoryEntry, HistoryQuery, KeyDiff};
use oxetcd_fleet::rollout::{ChangeOutcome, OpenChange, OpenState, Supersession};

use crate::frame::session::Session;

/// The number of restored keys whose earlier change is examined. Each takes a request.
const EXAMINED_KEYS_MAX: usize = 16;

/// Lists the changes in `open` that `planned` takes back, provided that it does nothing else, and
/// that the earlier state was in force.
pub(crate) async fn list_reverted(
    session: &Session,
    open: &[OpenChange],
    planned: &[KeyDiff],
) -> Vec<u64> {
    if planned.is_empty() {
        return Vec::new();
    }

    let mut changes = Vec::new();
    for id in list_candidates(open) {
        // Without the values, the job queues like any other.
        match session.client.fetch_secret_change(id).await {
            Ok(change) if !change.is_partial => changes.push(change),
            Ok(_) | Err(_) => break,
        }
    }

    changes.truncate(count_reverted(&changes, planned));
    match changes.last() {
        Some(oldest) if was_in_force_before(session, oldest, planned).await => {
            changes.iter().rev().map(|change| change.id).collect()
        }
        Some(_) | None => Vec::new(),
    }
}

/// Returns whether the values that `planned` restores were in force before the change `oldest`.
///
/// If they had failed or were abandoned, the job repeats them. It must then queue, and be undone if it fails.
async fn was_in_force_before(
    session: &Session,
    oldest: &HistoryEntry,
    planned: &[KeyDiff],
) -> bool {
    for diff in planned.iter().take(EXAMINED_KEYS_MAX) {
        let query = HistoryQuery {
            before: Some(oldest.id),
            ..HistoryQuery::last_change_of(oldest.api.unwrap_or_default(), &diff.key.to_text())
        };
        let page = session.client.fetch_history(&query).await;
        if !page.is_ok_and(|page| page.changes.iter().all(has_come_into_force)) {
            return false;
        }
    }
    true
}

fn has_come_into_force(change: &HistoryEntry) -> bool {
    match &change.outcome {
        None | Some(ChangeOutcome::Succeeded) => true,
        Some(ChangeOutcome::InProgress) => false,
        Some(ChangeOutcome::Failed { .. }) => !change.except_on.is_empty(),
        Some(ChangeOutcome::Superseded { result, .. }) => *result == Supersession::LaterApplied,
    }
}

/// Lists the latest open changes that may give further hosts a turn, newest first.
///
/// The list ends at an undo, because the state before an undo is the one that has failed.
fn list_candidates(open: &[OpenChange]) -> Vec<u64> {
    let is_spreading =
        |change: &&OpenChange| change.undoes.is_none() && change.state != OpenState::Failed;
    let latest = open.iter().rev().take_while(is_spreading);
    latest.map(|change| change.id).collect()
}

/// Returns how many of `changes`, which are newest first, `planned` exactly takes back.
fn count_reverted(changes: &[HistoryEntry], planned: &[KeyDiff]) -> usize {
    type Value<'a> = Option<&'a ByteString>;

    let planned = planned.iter().filter(|diff| diff.before != diff.after);
    let planned = planned.map(|diff| (&diff.key, (diff.before.as_ref(), diff.after.as_ref())));
    let planned = BTreeMap::from_iter(planned);

    // Each key maps to its present value, and to its value before the changes that were examined so far.
    let mut inverse: BTreeMap<&ByteString, (Value<'_>, Value<'_>)> = BTreeMap::new();
    for (position, change) in changes.iter().enumerate() {
        for diff in &change.keys {
            let entry = inverse.entry(&diff.key);
            let (_, earlier) = entry.or_insert((diff.after.as_ref(), None));
            *earlier = diff.before.as_ref();
        }

        let differing = inverse.iter().filter(|(_, (now, earlier))| now != earlier);
        if differing.eq(&planned) {
            return position + 1;
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a list such as `a:1>2 b:>1`, in which a missing value is a missing key.
    fn parse_diffs(text: &str) -> Vec<KeyDiff> {
        let to_value = |text: &str| (!text.is_empty()).then(|| ByteString::from(text));
        let to_diff = |word: &str| {
            let parts = Vec::from_iter(word.split([':', '>']));
            KeyDiff {
                key: parts[0].into(),
                before: to_value(parts[1]),
                after: to_value(parts[2]),
                ..KeyDiff::default()
            }
        };
        text.split_whitespace().map(to_diff).collect()
    }

    #[test]
    fn only_the_exact_earlier_state_is_a_revert() {
        for (newest_first, planned, count) in [
            (vec!["a:1>2"], "a:2>1", 1),
            (vec!["a:1>2 b:>1 c:1>"], "a:2>1 b:1> c:>1", 1),
            (vec!["a:1>2 b:1>1"], "a:2>1 c:1>1", 1),
            (vec!["a:1>2"], "a:2>3", 0),
            (vec!["a:1>2 b:1>2"], "a:2>1", 0),
            (vec!["a:1>2"], "a:2>1 b:1>2", 0),
            (vec!["a:2>3", "a:1>2"], "a:3>2", 1),
            (vec!["a:2>3", "a:1>2"], "a:3>1", 2),
            (vec!["a:2>1 b:1>2", "a:1>2"], "b:2>1", 2),
            (vec!["b:1>2", "a:1>2"], "a:2>1", 0),
        ] {
            let changes = Vec::from_iter(newest_first.iter().map(|keys| HistoryEntry {
                keys: parse_diffs(keys),
                ..HistoryEntry::default()
            }));
            let found = count_reverted(&changes, &parse_diffs(planned));
            assert_eq!(found, count, "{planned} after {newest_first:?}");
        }
    }

    #[test]
    fn a_failed_or_abandoned_state_is_none_to_revert_to() {
        let failed = r#"{"kind": "failed", "suspects": [], "undo": {"kind": "not-requested"}}"#;
        let reverted = r#"{"kind": "superseded", "by": 6, "result": "reverted"}"#;

        for (outcome, except_on, expected) in [
            (r#"{"kind": "succeeded"}"#, None, true),
            (failed, Some("h3"), true),
            (failed, None, false),
            (reverted, None, false),
            (r#"{"kind": "in-progress"}"#, None, false),
        ] {
            let change = HistoryEntry {
                outcome: serde_json::from_str(outcome).expect("an outcome"),
                except_on: Vec::from_iter(except_on.map(str::to_owned)),
                ..HistoryEntry::default()
            };
            assert_eq!(has_come_into_force(&change), expected, "{outcome}");
        }
    }

    #[test]
    fn the_repetition_of_an_undone_change_is_no_revert() {
        let open = [(7, None), (8, Some(6)), (9, None)].map(|(id, undoes)| OpenChange {
            id,
            undoes,
            ..OpenChange::default()
        });
        assert_eq!(list_candidates(&open), [9]);
        assert!(list_candidates(&open[..2]).is_empty());
    }
}
