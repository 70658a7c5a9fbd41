//! Recorded logs of cluster versions 4 to 6, each with one mutated entry.

use data_encoding::HEXLOWER;

use oxetcd_base::access::{Author, Principal};
use oxetcd_base::api::Api;
use oxetcd_base::cluster::ClusterVersion;
use oxetcd_fleet::renewal::Renewal;
use oxetcd_fleet::rollout::state::RecordUpdate;
use oxetcd_testing::mutation::fuzz;

use super::*;
use crate::codec::encode_authored;

const TERM: u64 = 1;

/// The largest variable-length integers of 32, 63 and 64 bits.
const NUMBERS: [&[u8]; 3] = [
    b"\xff\xff\xff\xff\x0f",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\x7f",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
];

fn read_fixture(name: &str) -> String {
    let path = format!(
        "{}/tests/data/cluster-version-{name}",
        oxetcd_testing::REPOSITORY
    );
    std::fs::read_to_string(path).expect("a fixture")
}

/// Returns the commands of a fixture, without the image that follows them.
fn read_log(name: &str) -> Vec<Bytes> {
    read_fixture(name)
        .lines()
        .map(|line| Bytes::from(HEXLOWER.decode(line.as_bytes()).expect("hex digits")))
        .take_while(|body| codec::is_forwardable(body))
        .collect()
}

/// Returns a log with an announcement, its renewal, and a decision for each record of a migrated fleet.
fn make_log_of_version_6() -> Vec<Bytes> {
    let mut run = Run::new();
    run.store.upgrade(ClusterVersion::V6);
    let announcement = set_for("/web/a", "up", 60);
    run.done(announcement.clone());

    let renewal = Renewal {
        api: Api::V2,
        key: "/web/a".to_owned(),
        index: run.store.index(),
        ttl: 60,
    };
    let renewals = KeyRenewals {
        caller: Principal::Root,
        rules: run.store.access_hash(),
        renewals: vec![renewal],
    };
    let mut log = vec![
        codec::encode_command(&announcement),
        codec::encode_key_renewals(&renewals),
    ];

    let author = Author {
        time: 86_400,
        by: "root".to_owned(),
        ..Author::default()
    };
    let fixture = read_fixture("6/migration-5.txt");
    let records = fixture
        .lines()
        .filter(|line| line.starts_with('['))
        .filter_map(|line| line.split_once(' '));
    for (revision, (name, document)) in (1..8).zip(records) {
        let decision = FleetDecision {
            term: TERM,
            required_announcements: ["web/a".to_owned()].into(),
            update: RecordUpdate {
                revision,
                documents: vec![(name.to_owned(), Some(document.to_owned()))],
            },
            deltas: Vec::new(),
            action: None,
            undo: None,
        };
        log.push(encode_authored(&author, &codec::encode_decision(&decision)));
    }
    log
}

fn apply_body(store: &mut Store, body: &[u8]) {
    let entry = codec::decode_entry(&codec::entry(ClusterTime::ZERO, None, body));
    let entry = entry.expect("every member can decode what the leader accepts");

    // The store may refuse the command.
    let _ = store.apply_entry(&entry, TERM, &mut Vec::new());
}

#[test]
fn a_member_that_restarts_after_any_accepted_entry_stays_equal() {
    let logs = [
        (ClusterVersion::V4, read_log("4/records.hex")),
        (ClusterVersion::V5, read_log("5/hosts.hex")),
        (ClusterVersion::V5, read_log("5/rule.hex")),
        (ClusterVersion::V5, read_log("5/history.hex")),
        (ClusterVersion::V6, read_log("5/history.hex")),
        (ClusterVersion::V6, make_log_of_version_6()),
    ];

    fuzz(|mutator| {
        let (version, log) = &logs[mutator.below(logs.len())];
        let position = mutator.below(log.len());
        let mut mutated = log[position].to_vec();
        mutator.mutate(&mut mutated, &NUMBERS);
        if !codec::is_forwardable(&mutated) {
            return false;
        }

        let mut store = Run::new().store;
        store.upgrade(*version);
        for body in &log[..position] {
            apply_body(&mut store, body);
        }
        apply_body(&mut store, &mutated);

        let image = image::encode(&store).collect::<Vec<_>>().concat();
        let mut restarted = image::decode(&image, HistoryLimits::default()).expect("a valid image");
        for member in [&mut store, &mut restarted] {
            for body in &log[position + 1..] {
                apply_body(member, body);
            }
        }
        assert_eq!(restarted.hash(), store.hash());
        true
    });
}
