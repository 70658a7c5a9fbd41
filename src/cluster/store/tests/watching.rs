//! Matching of events, live and in the history.

use proptest::prelude::*;

use super::arbitrary::{key, log};
use super::*;

fn interest(key: &str, recursive: bool) -> Interest {
    Interest {
        path: path(key),
        recursive,
    }
}

fn heard(run: &Run, interest: &Interest, since: u64) -> Vec<u64> {
    let past = run
        .store
        .history_since(interest, since, usize::MAX)
        .expect("it is whole");
    assert_eq!(past.resume_at, None);
    past.events.iter().map(|event| event.index()).collect()
}

#[test]
fn an_interest_matches_its_key_keys_below_and_the_removal_of_a_directory_above() {
    let mut run = Run::new();
    run.done(set("/d/k", "1"));
    run.done(set("/d/_h/x", "2"));
    run.done(set("/dd", "3"));
    run.done(delete_all("/d"));
    for (key, recursive, indices) in [
        ("/d/k", false, &[1, 4][..]),
        ("/d", false, &[4]),
        ("/d", true, &[1, 4]),
        ("/", true, &[1, 3, 4]),
        ("/", false, &[]),
        ("/d/_h", false, &[4]),
        ("/d/_h", true, &[2, 4]),
        ("/d/_h/x", false, &[2, 4]),
        ("/d/none", true, &[]),
    ] {
        assert_eq!(
            heard(&run, &interest(key, recursive), 1),
            indices,
            "{key} {recursive}"
        );
    }
    assert_eq!(heard(&run, &interest("/", true), 3), [3, 4]);
    assert!(heard(&run, &interest("/", true), 99).is_empty());
}

#[test]
fn an_index_that_was_dropped_is_an_error() {
    let mut run = Run::with(HistoryLimits {
        events: 3,
        bytes: usize::MAX,
    });
    for text in ["1", "2", "3", "4", "5"] {
        run.done(set("/a", text));
    }
    let error = run.store.history_since(&interest("/a", false), 2, 1);
    let expected = Error {
        code: Code::EventIndexCleared,
        cause: "the requested history has been cleared [3/2]".to_owned(),
        index: 5,
    };
    assert_eq!(error, Err(expected));
    assert_eq!(heard(&run, &interest("/a", false), 3), [3, 4, 5]);
}

#[test]
fn history_is_bounded_in_bytes_too() {
    let mut run = Run::with(HistoryLimits {
        events: usize::MAX,
        bytes: 5000,
    });
    for _ in 0..50 {
        run.done(set("/a", &"x".repeat(1000)));
    }
    // 256 and 2 for each, and 1000 twice but for the first: two fit.
    assert_eq!(heard(&run, &interest("/a", false), 49), [49, 50]);
    assert!(
        run.store
            .history_since(&interest("/a", false), 48, 1)
            .is_err()
    );
    run.done(set("/a", &"x".repeat(6000)));
    assert_eq!(run.store.history.len(), 0, "one event can be too much");
    assert!(
        run.store
            .history_since(&interest("/a", false), 51, 1)
            .is_err()
    );
    assert!(heard(&run, &interest("/a", false), 52).is_empty());
}

#[test]
fn a_long_history_is_returned_in_parts() {
    let mut run = Run::new();
    for number in 0..history::SCAN_MAX + 10 {
        run.done(set(if number % 100 == 0 { "/rare" } else { "/often" }, ""));
    }
    for (asked, limit, calls) in [("/rare", 4, 6), ("/rare", 1000, 2), ("/often", 800, 3)] {
        let (mut since, mut count, mut seen) = (Some(1), 0, 0);
        while let Some(from) = since {
            let past = run
                .store
                .history_since(&interest(asked, false), from, limit)
                .expect("whole");
            assert!(
                past.events.len() <= limit && past.events.iter().all(|event| event.index() >= from)
            );
            seen += past.events.len();
            since = past.resume_at;
            count += 1;
        }
        let all = heard_in_all(&run, asked);
        assert_eq!((seen, count), (all, calls), "{asked} {limit}");
    }
}

fn heard_in_all(run: &Run, key: &str) -> usize {
    run.store
        .history
        .events()
        .filter(|event| event.node.path == path(key))
        .count()
}

/// The ids of the watchers that an event matches. Those from 100 on wait for one event only.
fn find_matches(index: &mut WatcherIndex<u64>, event: &Event) -> Vec<u64> {
    let mut matches = Vec::new();
    let ended = index.extract_matches(event, |&id| {
        matches.extend((id < 100).then_some(id));
        id >= 100
    });
    matches.extend(ended);
    matches
}

#[test]
fn watchers_match_once_or_always_and_not_below_their_index() {
    let mut run = Run::new();
    let mut index = WatcherIndex::default();
    index.add(101, &interest("/a", false), 0, 101);
    index.add(2, &interest("/", true), 0, 2);
    index.add(103, &interest("/a", false), 3, 103);
    index.add(4, &interest("/b", false), 0, 4);
    let mut write = |index: &mut _, key| find_matches(index, &run.done(set(key, "1")));
    assert_eq!(write(&mut index, "/a"), [2, 101]);
    assert_eq!(write(&mut index, "/a"), [2]);
    assert_eq!(write(&mut index, "/a"), [2, 103]);
    assert_eq!(index.len(), 2);
    index.remove(2, &path("/"));
    index.remove(2, &path("/"));
    assert_eq!(write(&mut index, "/b"), [4]);
    index.remove(4, &path("/b"));
    assert!(index.is_empty());
}

proptest! {
    #[test]
    fn what_is_heard_live_is_heard_afterwards(
        log in log(),
        keys in prop::collection::vec((key(), any::<bool>(), 1u64..20), 1..8),
    ) {
        let mut run = Run::new();
        let mut index = WatcherIndex::default();
        let interests: Vec<_> = keys
            .into_iter()
            .map(|(path, recursive, since)| (Interest { path, recursive }, since))
            .collect();
        for (id, (interest, since)) in (0..).zip(&interests) {
            index.add(id, interest, *since, id);
            index.add(id + 100, interest, *since, id + 100);
        }
        let mut live = vec![Vec::new(); interests.len()];
        let mut once = vec![Vec::new(); interests.len()];
        for entry in &log {
            run.events.clear();
            let _ = run.store.apply(entry, &mut run.events);
            for event in &run.events {
                let matches = find_matches(&mut index, event);
                for (id, heard) in (0..).zip(&mut live) {
                    heard.extend(matches.iter().filter(|hearer| **hearer == id).map(|_| event.index()));
                }
                for (id, heard) in (100..).zip(&mut once) {
                    heard.extend(matches.iter().filter(|hearer| **hearer == id).map(|_| event.index()));
                }
            }
        }
        for ((interest, since), (live, once)) in interests.iter().zip(live.iter().zip(&once)) {
            prop_assert_eq!(&heard(&run, interest, *since), live);
            prop_assert_eq!(live.first(), once.first());
            prop_assert!(once.len() <= 1);
        }
    }
}
