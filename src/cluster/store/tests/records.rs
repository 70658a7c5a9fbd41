//! Rollouts and drains in the log and in an image.

use data_encoding::HEXLOWER;

use oxetcd_base::access::hosts::HostChange;
use oxetcd_base::api::Api;
use oxetcd_fleet::rollout::{Cause, Change, Condition, Group, Phase, Request, RolloutStep, View};

use super::*;

/// Returns a change of each kind, and of each kind of step. Each has an effect.
pub(super) fn all_changes() -> Vec<Change> {
    let group = || Group {
        api: Api::V3,
        key: "/app".to_owned(),
        hook: "app".to_owned(),
    };
    let view = |index| View {
        index,
        state: format!("state {index}"),
        content: "files".to_owned(),
        gap: None,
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

/// Applies a change through its log entry; returns whether it was accepted.
pub(super) fn apply(store: &mut Store, change: &Change) -> bool {
    let body = codec::encode_record_change(change);
    assert!(codec::is_forwardable(&body));
    assert!((1..body.len()).all(|length| !codec::is_forwardable(&body[..length])));
    let entry = codec::decode_entry(&codec::entry(ClusterTime::ZERO, None, &body)).expect("valid");
    store.apply_entry(&entry, 1, &mut Vec::new()).is_ok()
}

#[test]
fn records_need_cluster_version_4() {
    let mut store = Store::new(HistoryLimits::default());
    assert!(!apply(&mut store, &all_changes()[0]) && !store.records().is_used());
}

#[test]
fn records_are_in_the_hash_keep_their_bytes_and_move_no_index() {
    let mut store = Store::new(HistoryLimits::default());
    store.upgrade(oxetcd_base::cluster::ClusterVersion::V4);
    let indices = (store.index(), store.keyspace().revision());
    for change in all_changes() {
        let hash = store.hash();
        assert!(
            apply(&mut store, &change) && store.hash() != hash,
            "{change:?}"
        );
    }
    assert_eq!((store.index(), store.keyspace().revision()), indices);
    let encode = |store: &Store| image::encode(store).collect::<Vec<_>>().concat();
    // The commands, and the image after them.
    let commands = all_changes().into_iter();
    let parts = commands.map(|change| codec::encode_record_change(&change).to_vec());
    let parts = parts.chain([encode(&store)]);
    let text: String = parts.map(|bytes| HEXLOWER.encode(&bytes) + "\n").collect();
    let mut managed = store.clone();
    (managed.change_hosts(&HostChange::Secure([].into()))).expect("secured");
    for store in [store, managed] {
        let decoded = image::decode(&encode(&store), HistoryLimits::default()).expect("valid");
        assert_eq!(
            (decoded.records(), decoded.hosts()),
            (store.records(), store.hosts())
        );
    }
    assert_eq!(
        text,
        include_str!("../../../../tests/data/cluster-version-4/records.hex")
    );
}

#[test]
fn a_turn_has_a_holder_from_cluster_version_5_on() {
    let mut changes = all_changes();
    if let Change::Step { instance, .. } = &mut changes[1] {
        *instance = Some(0x1234);
    }
    let mut store = Store::new(HistoryLimits::default());
    store.upgrade(oxetcd_base::cluster::ClusterVersion::V4);
    assert!(apply(&mut store, &changes[0]) && !apply(&mut store, &changes[1]));
    store.upgrade(oxetcd_base::cluster::ClusterVersion::V5);
    assert!(apply(&mut store, &changes[1]));
    let image = image::encode(&store).collect::<Vec<_>>().concat();
    let decoded = image::decode(&image, HistoryLimits::default()).expect("valid");
    assert_eq!(decoded.records(), store.records());
    // Format 1 has the holder too.
    let (mut plain, mut records) = (
        oxetcd_fleet::rollout::legacy::Records::default(),
        Vec::new(),
    );
    for change in &changes[..2] {
        plain.apply(change).expect("valid");
    }
    codec::record_codec::put_records(&mut records, &plain);
    let parts = [codec::encode_record_change(&changes[1]).to_vec(), records];
    assert_eq!(
        parts.map(|bytes| HEXLOWER.encode(&bytes) + "\n").concat(),
        include_str!("../../../../tests/data/cluster-version-5/turn.hex")
    );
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
