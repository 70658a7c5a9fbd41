//! The coordinator's decisions in the log, and the migration of the records to cluster version 6.

use std::fmt::Write;

use oxetcd_base::cluster::ClusterVersion;
use oxetcd_fleet::rollout::state::{RecordTable, RecordUpdate};

use super::*;
use oxetcd_testing::REPOSITORY;

const TERM: u64 = 3;

fn start() -> Run {
    let mut run = Run::new();
    run.store.upgrade(ClusterVersion::V6);
    run
}

/// Returns a decision whose records are of no kind that this release knows.
fn decision(revision: u64, required: &[&str]) -> FleetDecision {
    FleetDecision {
        term: TERM,
        required_announcements: required.iter().map(|&key| key.to_owned()).collect(),
        update: RecordUpdate {
            revision,
            documents: vec![
                ("a".to_owned(), Some("{}".to_owned())),
                ("b".to_owned(), None),
            ],
        },
        deltas: Vec::new(),
        action: None,
        undo: None,
    }
}

/// Applies a decision through an entry of `term`. Returns whether it was stored.
fn apply(store: &mut Store, term: u64, decision: &FleetDecision) -> bool {
    let bytes = codec::entry(ClusterTime::ZERO, None, &codec::encode_decision(decision));
    let entry = codec::decode_entry(&bytes).expect("a valid entry");
    let before = store.clone();

    let is_stored = store.apply_entry(&entry, term, &mut Vec::new()).is_ok();
    assert_eq!(store.hash() != before.hash(), is_stored);
    assert_eq!(store.index(), before.index());
    is_stored
}

fn check_image(store: &Store) {
    let image = image::encode(store).collect::<Vec<_>>().concat();
    let decoded = image::decode(&image, HistoryLimits::default()).expect("a valid image");
    assert_eq!(decoded.records(), store.records());
    assert_eq!(decoded.hash(), store.hash());
}

#[test]
fn a_decision_of_another_term_or_revision_has_no_effect() {
    let store = &mut start().store;
    assert!(!apply(store, TERM + 1, &decision(1, &[])));
    assert!(!apply(store, TERM, &decision(2, &[])));

    assert!(apply(store, TERM, &decision(1, &[])));
    assert!(!apply(store, TERM, &decision(1, &[])));
    assert_eq!(store.records().revision(), 2);
}

#[test]
fn a_decision_needs_all_its_announcements() {
    let mut run = start();
    let grant = decision(1, &["web/a", "web/b"]);
    run.done(set_for("/web/a", "up", 60));
    assert!(!apply(&mut run.store, TERM, &grant));

    run.done(set("/web/b", "without a TTL"));
    assert!(!apply(&mut run.store, TERM, &grant));

    run.done(set_for("/web/b", "up", 60));
    assert!(apply(&mut run.store, TERM, &grant));
}

#[test]
fn each_cluster_version_ignores_the_entries_of_the_other() {
    let mut store = Store::new(HistoryLimits::default());
    store.upgrade(ClusterVersion::V5);
    assert!(!apply(&mut store, TERM, &decision(1, &[])));

    store.upgrade(ClusterVersion::V6);
    let (entries, _) = records::read_recording(records::RECORDED);
    assert!(!records::apply(&mut store, &entries[0]));
    assert!(!store.records().is_used());
    check_image(&store);
}

#[test]
fn a_decision_and_its_records_have_the_documented_bytes() {
    let recorded = FleetDecision {
        action: Some(command::AdminAction {
            is_routine: false,
            action: "host drain".to_owned(),
            subject: "w1".to_owned(),
            message: "disk".to_owned(),
        }),
        ..decision(1, &["web/a"])
    };
    let body = codec::encode_decision(&recorded);
    let expected = concat!(
        "\x1c\x03\x01",
        "\x01\x05web/a",
        "\x02\x01a\x01\x02{}\x01b\x00",
        "\x01\x00\x0ahost drain\x02w1\x04disk",
    );
    assert_eq!(body, expected);
    assert!(codec::is_forwardable(&body));
    assert!((1..body.len()).all(|length| !codec::is_forwardable(&body[..length])));

    let store = &mut start().store;
    assert!(apply(store, TERM, &decision(1, &[])));
    let mut table = Vec::new();
    codec::decision_codec::put_table(&mut table, store.records().table());
    assert_eq!(table, b"\x02\x01\x01a\x02{}");
    check_image(store);
}

const BASE: &str = r#"{"a":1,"b":2,"c":3}"#;
const EDITED: &str = r#"{"a":1,"b":7,"c":3}"#;

/// Returns a decision that writes the record `a`.
fn write(revision: u64, document: &str) -> FleetDecision {
    let mut decision = decision(revision, &[]);
    decision.update.documents[0].1 = Some(document.to_owned());
    decision
}

fn start_with(version: ClusterVersion, document: &str) -> Store {
    let mut store = start().store;
    store.upgrade(version);
    assert!(apply(&mut store, TERM, &write(1, document)));
    store
}

fn reduce_edit(version: ClusterVersion) -> FleetDecision {
    let mut edit = write(2, EDITED);
    start_with(version, BASE).encode_deltas(&mut edit);
    edit
}

#[test]
fn version_8_logs_only_the_changed_fields_of_a_record() {
    let edit = reduce_edit(ClusterVersion::V8);
    let body = codec::encode_decision(&edit);
    let expected: [&[u8]; 4] = [
        b"\x1e\x01\x01a",
        &crate::encoding::hash::bytes(BASE.as_bytes()).to_le_bytes(),
        b"\x02\x00\x00\x07\x06\"b\":7,\x0d\x13",
        b"\x03\x02\x00\x01\x01b\x00\x00",
    ];
    assert_eq!(body, expected.concat());
    assert!(codec::is_forwardable(&body));
    assert!((1..body.len()).all(|length| !codec::is_forwardable(&body[..length])));

    let store = &mut start_with(ClusterVersion::V8, BASE);
    assert!(apply(store, TERM, &edit));
    let table = store.records().table();
    assert_eq!(table.documents()["a"], EDITED);
    check_image(store);
}

#[test]
fn a_delta_enlarges_neither_the_log_nor_the_memory() {
    let mut edit = write(2, r#"{"a":",,,,,,,,"}"#);
    start_with(ClusterVersion::V8, r#"{"a":",,"}"#).encode_deltas(&mut edit);
    assert!(edit.deltas.is_empty());

    let large = format!(r#"{{"a":"{}"}}"#, "x".repeat(1 << 20));
    for (copies, is_applied) in [(3, true), (4, false)] {
        let store = &mut start_with(ClusterVersion::V8, &large);
        let mut edit = write(2, &large);
        store.encode_deltas(&mut edit);
        edit.deltas = vec![edit.deltas[0].clone(); copies];
        assert_eq!(apply(store, TERM, &edit), is_applied);
    }
}

#[test]
fn a_delta_needs_version_8_and_its_own_base() {
    assert_eq!(reduce_edit(ClusterVersion::V7), write(2, EDITED));

    let edit = reduce_edit(ClusterVersion::V8);
    for (version, stored) in [
        (ClusterVersion::V7, BASE),
        (ClusterVersion::V8, r#"{"a":9,"b":2,"c":3}"#),
    ] {
        assert!(!apply(&mut start_with(version, stored), TERM, &edit));
    }
}

/// Raises a copy of the store after each change, and compares the documents that differ from the last time with a file.
///
/// Never update these files: members that migrate differently end up with different stores.
fn check_migrations(version: ClusterVersion, recording: &str) {
    let mut store = Store::new(HistoryLimits::default());
    store.upgrade(version);
    let mut previous = RecordTable::default();
    let mut text = String::new();

    for entry in records::read_recording(recording).0 {
        records::apply(&mut store, &entry);
        let mut raised = store.clone();
        raised.upgrade(ClusterVersion::V6);
        check_image(&raised);

        let table = raised.records().table();
        assert_eq!(table.find_unreadable(), None);
        let revision = table.state().revision;
        writeln!(
            text,
            "revision {revision}: {} records",
            table.documents().len()
        )
        .expect("written");
        for (name, document) in table.documents() {
            if previous.documents().get(name) != Some(document) {
                writeln!(text, "{name} {document}").expect("written");
            }
        }
        previous = table.clone();
    }

    let file = format!("{REPOSITORY}/tests/data/cluster-version-6/migration-{version}.txt");
    let recorded = std::fs::read_to_string(&file).expect("the fixture");
    assert!(text == recorded, "the records differ from {file}:\n{text}");
}

#[test]
fn the_migration_from_version_4_keeps_its_bytes() {
    check_migrations(ClusterVersion::V4, records::RECORDED);
}

#[test]
fn the_migration_from_version_5_keeps_its_bytes() {
    check_migrations(
        ClusterVersion::V5,
        crate::migrate::rollouts::rule_tests::RECORDED,
    );
}
