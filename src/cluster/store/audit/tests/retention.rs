//! Tests of what cluster version 10 adds: the changes that outlast their window.

use oxetcd_fleet::rollout::history::ChangeHistory;
use oxetcd_fleet::rollout::state::{ChangeRecord, RecordTable, RecordUpdate};
use oxetcd_fleet::rollout::{ChangeOutcome, KeyScope};

use super::super::retention::RETAINED_MAX;
use super::*;
use crate::FleetDecision;
use crate::tests::membership::member;

impl Site {
    /// Returns one in which `/s/a` is `good`, and which also tracks `/noise`.
    fn with_noise(version: ClusterVersion, api: Api) -> Self {
        let mut site = Self::at(version, api);
        site.apply(&[("/s/a", "good")]).expect("applied");
        site.order(HistoryOperation::Track(site.prefix("/noise")))
            .expect("tracked");
        site
    }

    /// Applies one key, and returns the ID of the change.
    fn write_change(&mut self, key: &str, value: &str, undo_on_failure: bool) -> u64 {
        let applied = self.order(HistoryOperation::Apply(ApplyRequest {
            wanted: WantedKeys {
                api: self.api,
                keys: vec![(key.to_owned(), value.into())],
                ..WantedKeys::default()
            },
            undo_on_failure,
            ..ApplyRequest::default()
        }));
        applied.expect("applied").id.expect("a change")
    }

    fn send_decision(&mut self, update: RecordUpdate, undo: Option<u64>) {
        self.send(&codec::encode_decision(&FleetDecision {
            term: 1,
            required_announcements: Vec::new(),
            update,
            deltas: Vec::new(),
            action: None,
            undo,
        }));
    }

    /// Lets the leader process all changes, and have only these records afterwards.
    fn keep_records(&mut self, records: &[(u64, ChangeRecord)]) {
        let mut state = self.store.records().state().clone();
        state.last_change = self.store.last_key_change_id();
        state.changes = records.iter().cloned().collect();
        self.send_decision(self.store.records().table().diff(&state), None);
    }

    fn fill_window(&mut self) {
        for number in 0..RECORDS_MAX {
            self.put("/noise/a", &number.to_string(), None);
        }
    }

    /// Returns the IDs of the changes of `/s`, the newest first.
    fn list_site_changes(&self) -> Vec<u64> {
        let scope = KeyScope::below(self.api, ["/s"]);
        let changes = self.store.list_changes(0);
        let watched = changes.filter(|change| change.is_watched_by(&scope));
        watched.map(|change| change.id).collect()
    }

    fn reload(&mut self) {
        let (hash, records) = (self.store.hash(), self.store.audit.to_image());
        self.store =
            image::decode(&self.to_image(), HistoryLimits::default()).expect("a valid image");
        assert_eq!(self.store.hash(), hash);
        assert!(self.store.audit.to_image() == records);
    }
}

fn open(undo_on_failure: bool) -> ChangeRecord {
    ChangeRecord {
        undo_on_failure,
        ..ChangeRecord::default()
    }
}

fn ended() -> ChangeRecord {
    ChangeRecord {
        outcome: ChangeOutcome::Succeeded,
        ..ChangeRecord::default()
    }
}

#[test]
fn an_open_change_is_undone_after_a_full_window_only_from_version_10_on() {
    for api in APIS {
        for (version, value) in [(ClusterVersion::V9, "bad"), (ClusterVersion::V10, "good")] {
            let mut site = Site::with_noise(version, api);
            let bad = site.write_change("/s/a", "bad", true);
            site.keep_records(&[(bad, open(true))]);
            site.fill_window();
            site.reload();

            let is_retained = version == ClusterVersion::V10;
            let count = site.store.list_changes(0).count();
            assert_eq!(count, 10_000 + usize::from(is_retained));

            let update = RecordUpdate {
                revision: site.store.records().revision(),
                documents: Vec::new(),
            };
            site.send_decision(update, Some(bad));
            assert_eq!(site.read()["/s/a"], value);
        }
    }
}

#[test]
fn only_the_changes_that_the_leader_has_a_record_of_or_may_undo_are_retained() {
    let mut site = Site::with_noise(ClusterVersion::V10, Api::V2);
    let finished = site.write_change("/s/a", "1", false);
    site.write_change("/s/unwatched", "1", true);
    site.put("/s/b", "1", None);
    let write = site.store.last_key_change_id();
    site.keep_records(&[(finished, ended()), (write, open(false))]);

    site.write_change("/s/c", "1", false);
    let unprocessed = site.write_change("/s/d", "1", true);
    site.fill_window();
    assert_eq!(site.list_site_changes(), [unprocessed, write, finished]);

    // A change without a record makes room when the next one is retained.
    let next = site.write_change("/s/e", "1", false);
    site.keep_records(&[(write, ended()), (next, open(false))]);
    site.fill_window();
    assert_eq!(site.list_site_changes(), [next, write]);
}

#[test]
fn a_dropped_removal_remains_a_possible_cause_of_a_failure() {
    for api in APIS {
        let mut site = Site::with_noise(ClusterVersion::V10, api);
        site.put("/s/b", "needed", None);
        let before_removal = site.store.position_in(api);
        site.remove_all("/s/b");
        let after_removal = site.store.position_in(api);

        site.put("/noise/b", "1", None);
        site.remove_all("/noise/b");
        let innocent = site.write_change("/s/a", "fine", true);
        site.keep_records(&[(innocent, open(true))]);
        site.fill_window();
        site.reload();
        assert_eq!(site.list_site_changes(), [innocent]);

        let scope = KeyScope::below(api, ["/s"]);
        let is_suspect = |after| {
            let unrecorded = site.store.list_unrecorded_keys(&scope, after, u64::MAX);
            !unrecorded.is_empty() || site.store.may_have_dropped_removal(&scope, after)
        };
        assert!(is_suspect(before_removal));
        assert!(!is_suspect(after_removal));

        let removals = &site.store.audit.dropped_removals[api as usize];
        assert!(removals.may_include("/s", before_removal));
    }
}

#[test]
fn a_member_that_loads_a_snapshot_with_gaps_evicts_like_the_others() {
    let mut site = Site::with_noise(ClusterVersion::V10, Api::V2);
    let first = site.write_change("/s/a", "1", true);
    site.put("/noise/b", "1", None);
    let second = site.write_change("/s/b", "1", false);
    site.keep_records(&[(first, open(true)), (second, open(false))]);
    site.fill_window();

    let mut loaded = Site {
        store: site.store.clone(),
        sent: site.sent.clone(),
        ..site
    };
    loaded.reload();
    for member in [&mut site, &mut loaded] {
        member.put("/noise/b", "2", None);
        member
            .order(HistoryOperation::Untrack(member.prefix("/s")))
            .expect("untracked");
        member.put("/noise/b", "3", None);

        assert_eq!(member.list_site_changes(), [second, first]);
        assert_eq!(member.store.list_changes(0).count(), 10_002);
        assert!(member.store.is_undo_futile(first), "its values are erased");
    }
    assert_eq!(site.store.hash(), loaded.store.hash());
}

#[test]
fn pages_cross_the_gap_and_admit_it() {
    let mut site = Site::with_noise(ClusterVersion::V10, Api::V2);
    let retained = site.write_change("/s/a", "1", false);
    let index = site.store.index();
    site.put("/s/a", "dropped", None);
    site.keep_records(&[(retained, open(false))]);
    site.fill_window();

    let read = |key: &str, before: Option<u64>, max_index: Option<u64>| {
        let query = HistoryQuery {
            key: Some(key.to_owned()),
            before,
            max_index,
            limit: Some(1),
            ..HistoryQuery::default()
        };
        let page = site.store.read_history(&Principal::Root, &query, false);
        (page.changes[0].id, page.more, page.may_omit_newer)
    };

    let oldest_in_window = retained + 2;
    assert_eq!(read("/s/a", None, None), (retained, false, true));
    assert_eq!(read("/s/a", None, Some(index)), (retained, false, false));
    assert_eq!(
        read("/", Some(oldest_in_window + 1), None),
        (oldest_in_window, true, false)
    );
    assert_eq!(
        read("/", Some(oldest_in_window), None),
        (retained, false, true)
    );
}

#[test]
fn the_least_needed_changes_go_first_beyond_72_mebibytes() {
    let mut site = Site::with_noise(ClusterVersion::V10, Api::V2);
    let value = "x".repeat(15 << 20);
    let [guarded, undone, undo, older, newer, finished] = ["b", "c", "d", "e", "f", "g"]
        .map(|name| site.write_change(&format!("/s/{name}"), &value, true));

    let undone_record = ChangeRecord {
        undone_by: Some(undo),
        ..ended()
    };
    let undo_record = ChangeRecord {
        undoes: Some(undone),
        ..open(false)
    };
    site.keep_records(&[
        (guarded, open(true)),
        (undone, undone_record),
        (undo, undo_record),
        (older, open(false)),
        (newer, open(false)),
        (finished, ended()),
    ]);

    site.fill_window();
    assert_eq!(site.list_site_changes(), [newer, undo, undone, guarded]);
}

/// Returns a site whose smallest member has a capacity of 16 MiB.
fn with_small_member() -> Site {
    let mut site = Site::with_noise(ClusterVersion::V11, Api::V2);
    for (id, capacity) in [(1, 1 << 30), (2, 16 << 20)] {
        let member = member(id, &format!("n{id}"), 4000);
        let id = member.id;
        site.run(&Command::PutMember(member));
        site.send_without_author(codec::encode_capacity(id, capacity));
    }
    site
}

#[test]
fn an_undo_does_not_displace_the_large_change_that_it_undoes() {
    let mut site = with_small_member();
    let large = site.write_change("/s/a", &"x".repeat(4 << 20), false);
    site.keep_records(&[(large, ended())]);

    let undo = site.order(HistoryOperation::Undo(UndoRequest {
        id: large,
        force: true,
        message: String::new(),
    }));
    let undo = undo.expect("undone").id.expect("a change");
    assert_eq!(site.list_site_changes()[..2], [undo, large]);
}

#[test]
fn the_smallest_capacity_bounds_the_history_but_spares_a_change_that_is_rolling_out() {
    let mut site = with_small_member();
    let flood = |site: &mut Site, letter: &str| {
        for number in 0..40 {
            site.put(&format!("/noise/{number}"), &letter.repeat(500_000), None);
        }
    };

    let is_bounded = |site: &Site| (3 << 20..=7 << 20).contains(&site.store.count_audit_bytes());
    flood(&mut site, "a");
    assert!(is_bounded(&site));

    // Each of these changes exceeds three sixteenths of the capacity.
    let small = site.write_change("/s/a", "small", false);
    let value = "x".repeat(4 << 20);
    let guarded = site.write_change("/s/b", &value, true);
    site.keep_records(&[(guarded, open(true))]);
    let unguarded = site.write_change("/s/c", &value, false);
    site.put("/noise/small", "small", None);
    assert_eq!(site.list_site_changes()[..3], [unguarded, guarded, small]);

    site.keep_records(&[(guarded, open(true))]);
    flood(&mut site, "b");
    site.reload();
    assert_eq!(site.list_site_changes()[0], guarded);

    // Without hooks, the leader processes none of these changes.
    site.keep_records(&[]);
    for number in 0..40 {
        site.write_change(&format!("/s/{number}"), &"x".repeat(500_000), true);
    }
    assert!(is_bounded(&site));
}

#[test]
fn the_number_of_retained_changes_is_bounded_without_a_leader() {
    let mut site = Site::with_noise(ClusterVersion::V10, Api::V2);
    let mut ids = Vec::new();
    for number in 0..RETAINED_MAX + 3 {
        ids.push(site.write_change("/s/a", &number.to_string(), true));
    }
    site.fill_window();

    ids.reverse();
    assert_eq!(site.list_site_changes(), ids[..1024]);
}

/// The lines are a guarded apply of `/a/b`, and the head and that change after 10,000 later ones.
#[test]
fn a_retained_change_keeps_its_bytes() {
    let stored = include_str!("../../../../../tests/data/cluster-version-10/history.hex");
    let lines = Vec::from_iter(stored.lines());

    let mut site = Site::at(ClusterVersion::V10, Api::V2);
    site.send(&HEXLOWER.decode(lines[0].as_bytes()).expect("hex"));
    for number in 0..RECORDS_MAX {
        site.put("/a/b", &format!("later {number}"), None);
    }

    let image = site.store.audit.to_image();
    let head_and_change = [&image[0], &image[2]].map(|record| HEXLOWER.encode(record));
    assert_eq!(head_and_change, lines[1..]);
}

/// Members that read these records differently would retain different changes.
#[test]
fn the_records_that_decide_on_retention_keep_their_meaning() {
    let changes = [
        r#"{"outcome":{"kind":"in-progress"},"undo_on_failure":true,"undoes":null,"undone_by":null}"#,
        r#"{"outcome":{"kind":"failed","suspects":[{"kind":"change","id":2}],"undo":{"kind":"done"}},"undone_by":3}"#,
        r#"{"outcome":{"kind":"succeeded"},"undo_on_failure":false,"undoes":2}"#,
        r#"{"outcome":{"kind":"superseded","by":5,"result":"later-applied"}}"#,
        r#"{"a_later_field":1}"#,
    ];
    let fleet = r#"{"drained":0,"is_migrating":false,"last_change":7,"removed":0}"#;

    let mut documents = vec![(r#"["fleet"]"#.to_owned(), fleet.to_owned())];
    for (document, id) in changes.into_iter().zip(1_u64..) {
        documents.push((format!(r#"["change","{id}"]"#), document.to_owned()));
    }
    let table = RecordTable::load(2, documents);
    assert_eq!(table.find_unreadable(), None);
    assert_eq!(table.state().last_change, 7);

    let read = table.state().changes.values().map(|change| {
        (
            change.is_in_progress(),
            change.undo_on_failure,
            change.undoes,
            change.undone_by,
        )
    });
    assert_eq!(
        Vec::from_iter(read),
        [
            (true, true, None, None),
            (false, false, None, Some(3)),
            (false, false, Some(2), None),
            (false, false, None, None),
            (true, false, None, None),
        ]
    );
}
