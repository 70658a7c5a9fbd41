//! Raising the cluster version. `tests/faults` does it with the programs of an earlier release.

use oxetcd_base::cluster::MemberSpec;
use oxetcd_replication::wal::SnapshotMeta;
use oxetcd_store::{HistoryLimits, Store};

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT};
use crate::http::request_with;
use crate::recovery::run;

fn has_version(member: &Member, version: u32) -> bool {
    member
        .get("/v2/cluster-version")
        .is_ok_and(|response| response.json()["version"] == version)
}

pub fn start_at_version_1(arguments: &[&str]) -> Cluster {
    let mut cluster = Cluster::prepare(3, arguments);
    let spec = MemberSpec {
        name: "m0".to_owned(),
        client_url: format!("http://{}", cluster.members[0].client),
        peer_url: format!("http://{}", cluster.members[0].peer),
    };
    let (directory, store) = (
        cluster.directory().join("m0.etcd"),
        Store::new(HistoryLimits::default()),
    );
    oxetcd_lifecycle::bootstrap::restore(&directory, spec, store, &SnapshotMeta::default())
        .expect("restored");
    for number in 0..3 {
        cluster.members[number].start();
        cluster.wait_for_size(number, number + 1);
    }
    cluster
}

#[test]
fn a_new_cluster_has_the_latest_version_and_says_so_in_its_snapshot_file() {
    let cluster = Cluster::start(1);
    assert_eq!(run(&cluster, "etcdctl cluster-version"), "9\n");
    let snapshot = cluster
        .directory()
        .join("m0.etcd/snap/0000000000000001-0000000000000001.snap");
    assert!(
        std::fs::read(snapshot)
            .expect("a file")
            .starts_with(b"oxetcd.s\x09\0\0\0")
    );
}

#[test]
fn the_version_is_raised_only_when_every_member_confirms() {
    let mut cluster = start_at_version_1(&[QUICK_ELECTIONS]);
    assert_eq!(run(&cluster, "etcdctl status").matches(" 1/9").count(), 3);
    cluster.members[2].kill();
    let refused = cluster.members[0]
        .put("/v2/cluster-version", "")
        .expect("a response");
    assert!(
        refused.status == 409 && refused.body.contains("m2 is unreachable"),
        "{refused:?}"
    );
    assert!(has_version(&cluster.members[0], 1));

    cluster.members[2].start();
    cluster.wait_until_formed();
    let follower = &cluster.members[(cluster.wait_for_leader(0) + 1) % 3];
    let raised = follower.put("/v2/cluster-version", "").expect("a response");
    assert_eq!(raised.json()["version"], 9, "{raised:?}");
    assert_eq!(run(&cluster, "etcdctl cluster-version raise"), "9\n");

    // A restart and a recovery both replay the raise from the log.
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members.iter_mut().for_each(Member::start);
    (0..3).for_each(|number| cluster.wait_for(number, |member| has_version(member, 9)));
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.members[0].add_argument("-force-new-cluster");
    cluster.members[0].start();
    cluster.wait_for(0, |member| has_version(member, 9));
}

#[test]
fn a_stored_backup_of_version_2_opens_with_its_idempotency_keys() {
    let mut cluster = Cluster::prepare(1, &[]);
    let backup = include_bytes!("../data/cluster-version-2/backup.snap");
    std::fs::write(cluster.directory().join("backup.snap"), backup).expect("written");
    run(
        &cluster,
        "etcdctl snapshot restore --name=m0 --data-dir=m0.etcd backup.snap",
    );
    cluster.members[0].start();
    cluster.wait_for(0, |member| has_version(member, 2));
    assert_eq!(run(&cluster, "etcdctl get /large").trim(), "x".repeat(4096));
    let repeated = request_with(
        cluster.members[0].client,
        "POST",
        "/v2/keys/jobs",
        "Idempotency-Key: a\r\n",
        "value=1",
        TIMEOUT,
    );
    assert_eq!(
        repeated.expect("a response").json()["node"]["createdIndex"],
        3
    );
}
