//! Rollouts and drains in the log and in an image.

use data_encoding::HEXLOWER;

use oxetcd_base::access::hosts::HostChange;
use oxetcd_base::api::Api;

use super::*;
use crate::migrate::rollouts::messages::{
    Cause, Change, Condition, Group, Phase, Request, RolloutStep, View,
};
use crate::migrate::rollouts::record_codec::{decode_record_change, put_records};

/// The log entry of each of `all_changes`, and the image after them, as lines of hexadecimal digits.
pub(super) const RECORDED: &str =
    include_str!("../../../../tests/data/cluster-version-4/records.hex");

/// Returns the log entries of a recording, and the state after them.
pub(super) fn read_recording(text: &str) -> (Vec<Vec<u8>>, Vec<u8>) {
    let decode = |line: &str| HEXLOWER.decode(line.as_bytes()).expect("hex");
    let mut entries = Vec::from_iter(text.lines().map(decode));
    let state = entries.pop().expect("a state");
    (entries, state)
}

/// Returns a change of each kind, and of each kind of step. Each has an effect.
fn all_changes() -> Vec<Change> {
    let group = || Group {
        api: Api::V3,
        key: "/app".to_owned(),
        hook: "app".to_owned(),
    };
    let view = |index| View {
        index,
        state: format!("state {index}"),
        content: "files".to_owned(),
    };
    let step = |seen, host: &str, step| Change::Step {
        group: group(),
        host: host.to_owned(),
        instance: None,
        origin: None,
        request: Request {
            seen,
            at_once: 2,
            recursive: true,
            step,
            hook: None,
        },
    };
    let ask = || RolloutStep::Ask {
        view: view(7),
        condition: Condition::Unfinished,
        is_retry: false,
        is_overdue: true,
    };
    let failed = |phase| RolloutStep::Failed {
        view: view(7),
        phase,
        reason: "exit 1".to_owned(),
        is_new: false,
    };
    let drain = |seen, host: &str, cause, reason: Option<&str>| Change::Drain {
        host: host.to_owned(),
        cause,
        reason: reason.map(str::to_owned),
        seen,
        services: None,
    };
    vec![
        step(1, "w1", RolloutStep::Applied { view: view(5) }),
        step(2, "w1", ask()),
        step(3, "w1", failed(Phase::RolledBack)),
        Change::Resume {
            group: group(),
            seen: 4,
        },
        Change::Release {
            group: group(),
            host: "w1".to_owned(),
            seen: 5,
        },
        step(6, "w2", failed(Phase::Failed)),
        step(7, "w3", RolloutStep::Applied { view: view(9) }),
        step(8, "w3", RolloutStep::Leave),
        drain(9, "w1", Cause::Operator, Some("new disk")),
        drain(10, "w1", Cause::Reboot, None),
        drain(11, "w4", Cause::Reboot, Some("kernel")),
        Change::Forget("w4".to_owned()),
    ]
}

/// Applies the body of a log entry; returns whether it was accepted.
pub(super) fn apply(store: &mut Store, body: &[u8]) -> bool {
    let entry = codec::decode_entry(&codec::entry(ClusterTime::ZERO, None, body)).expect("valid");
    store.apply_entry(&entry, 1, &mut Vec::new()).is_ok()
}

#[test]
fn records_need_cluster_version_4() {
    let mut store = Store::new(HistoryLimits::default());
    let (entries, _) = read_recording(RECORDED);
    assert!(!apply(&mut store, &entries[0]) && !store.unmigrated_records.is_used());
}

#[test]
fn records_are_in_the_hash_keep_their_bytes_and_move_no_index() {
    let mut store = Store::new(HistoryLimits::default());
    store.upgrade(oxetcd_base::cluster::ClusterVersion::V4);
    let indices = (store.index(), store.keyspace().revision());
    let (entries, recorded_image) = read_recording(RECORDED);
    assert_eq!(entries.len(), all_changes().len());
    for (body, change) in entries.iter().zip(all_changes()) {
        assert_eq!(decode_record_change(&body[1..]).expect("valid"), change);
        assert!((1..body.len()).all(|end| decode_record_change(&body[1..end]).is_err()));
        let hash = store.hash();
        assert!(
            apply(&mut store, body) && store.hash() != hash,
            "{change:?}"
        );
    }
    assert_eq!((store.index(), store.keyspace().revision()), indices);
    let encode = |store: &Store| image::encode(store).collect::<Vec<_>>().concat();
    assert_eq!(encode(&store), recorded_image);
    let mut managed = store.clone();
    (managed.change_hosts(&HostChange::Secure([].into()))).expect("secured");
    for store in [store, managed] {
        let decoded = image::decode(&encode(&store), HistoryLimits::default()).expect("valid");
        assert_eq!(
            (&decoded.unmigrated_records, decoded.hosts()),
            (&store.unmigrated_records, store.hosts())
        );
    }
}

#[test]
fn a_turn_has_a_holder_from_cluster_version_5_on() {
    let (entries, _) = read_recording(RECORDED);
    let (asks, recorded_records) = read_recording(include_str!(
        "../../../../tests/data/cluster-version-5/turn.hex"
    ));
    let mut ask = all_changes().remove(1);
    if let Change::Step { instance, .. } = &mut ask {
        *instance = Some(0x1234);
    }
    assert_eq!(decode_record_change(&asks[0][1..]).expect("valid"), ask);

    let mut store = Store::new(HistoryLimits::default());
    store.upgrade(oxetcd_base::cluster::ClusterVersion::V4);
    assert!(apply(&mut store, &entries[0]) && !apply(&mut store, &asks[0]));
    let mut plain = store.unmigrated_records.clone();
    store.upgrade(oxetcd_base::cluster::ClusterVersion::V5);
    assert!(apply(&mut store, &asks[0]));
    let image = image::encode(&store).collect::<Vec<_>>().concat();
    let decoded = image::decode(&image, HistoryLimits::default()).expect("valid");
    assert_eq!(decoded.unmigrated_records, store.unmigrated_records);

    // Format 1 has the holder too.
    plain.apply(&ask).expect("valid");
    let mut records = Vec::new();
    put_records(&mut records, &plain);
    assert_eq!(records, recorded_records);
}

#[test]
fn hidden_and_permanent_keys_are_no_instances_of_a_service() {
    let mut run = Run::new();
    for name in ["w1", "_leader", "_locks/job"] {
        run.done(set_for(&format!("/services/web/{name}"), "w1", 60));
    }
    run.done(set("/services/web/port", "80"));
    let instances = run.store.list_announced("services/web/");
    assert_eq!(instances, ["services/web/w1"]);
}
