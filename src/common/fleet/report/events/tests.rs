use super::EventState::{Failed, Succeeded, Unknown};
use super::*;

/// The write of one key at index 10.
const WRITE: WriteSpan = WriteSpan {
    after: 9,
    index: 10,
};

fn succeed(key: &str, index: u64) -> EventRun {
    EventRun {
        key: key.to_owned(),
        index,
        first_index: index,
        ..EventRun::default()
    }
}

fn fail(key: &str, index: u64) -> EventRun {
    EventRun {
        status: 1,
        failure: Some("exit 1".to_owned()),
        ..succeed(key, index)
    }
}

fn collect(runs: impl IntoIterator<Item = EventRun>) -> RecentRuns {
    let mut recent = RecentRuns::starting_at(5);
    runs.into_iter().for_each(|run| recent.add(run));
    recent
}

fn judge(recent: &RecentRuns, handled: u64) -> Option<EventState> {
    recent.judge(["/a"].into_iter(), WRITE, handled)
}

#[test]
fn only_the_run_for_the_write_counts() {
    let others = [fail("/a", 9), fail("/b", 10), fail("/a", 11)];
    assert_eq!(judge(&collect(others.clone()), 9), None);

    let recent = collect(others.into_iter().chain([succeed("/a", 10)]));
    assert_eq!(judge(&recent, 8), Some(Succeeded));
}

#[test]
fn a_merged_run_counts_for_each_of_its_changes() {
    let merged = EventRun {
        first_index: 8,
        ..fail("/a", 12)
    };
    assert_eq!(judge(&collect([merged]), 7), Some(Failed));
}

#[test]
fn a_retry_replaces_the_failed_attempt() {
    let recent = collect([fail("/a", 10), succeed("/a", 10)]);
    assert_eq!(judge(&recent, 10), Some(Succeeded));
}

#[test]
fn several_keys_succeed_together_and_fail_alone() {
    let write = WriteSpan {
        after: 8,
        index: 10,
    };
    let judge = |runs: Vec<EventRun>| collect(runs).judge(["/a", "/b"].into_iter(), write, 8);

    assert_eq!(judge(vec![succeed("/a", 9)]), None);
    assert_eq!(judge(vec![fail("/a", 9)]), Some(Failed));
    assert_eq!(
        judge(vec![succeed("/a", 9), succeed("/b", 10)]),
        Some(Succeeded)
    );
}

#[test]
fn a_flood_displaces_a_success_but_no_failure() {
    let flood = || (11..100).map(|index| succeed("/b", index));

    let recent = collect([succeed("/a", 10)].into_iter().chain(flood()));
    assert_eq!(recent.list(WRITE).count(), 0);
    assert_eq!(judge(&recent, 99), Some(Succeeded));

    let recent = collect([fail("/a", 10)].into_iter().chain(flood()));
    assert_eq!(judge(&recent, 99), Some(Failed));
}

#[test]
fn a_lost_failure_or_a_missed_write_is_no_success() {
    let mut recent = collect([fail("/a", 10), succeed("/a", 11)]);
    recent.expire(RETENTION + 1);
    assert_eq!(judge(&recent, 11), Some(Unknown));

    assert_eq!(judge(&collect([]), 10), Some(Unknown));

    let mut late = RecentRuns::starting_at(10);
    late.add(succeed("/a", 11));
    late.clear();
    assert_eq!(judge(&late, 11), Some(Unknown));
}

#[test]
fn the_outputs_of_failures_and_of_the_latest_runs_are_kept() {
    let runs = (1..=6).map(|index| EventRun {
        output: "x".repeat(OUTPUT_BYTES_MAX),
        ..if index == 1 {
            fail("/a", index)
        } else {
            succeed("/a", index)
        }
    });

    let recent = collect(runs);
    let kept = recent.runs.iter().filter(|run| run.withheld.is_none());
    assert_eq!(Vec::from_iter(kept.map(|run| run.index)), [1, 4, 5, 6]);
}
