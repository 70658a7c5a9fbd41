//! The cluster version of new and of restored clusters. `migration` has the start on older data.

use crate::cluster::{Cluster, Member, TIMEOUT};
use crate::http::request_with;
use crate::recovery::run;

fn has_version(member: &Member, version: u32) -> bool {
    member
        .get("/v2/cluster-version")
        .is_ok_and(|response| response.json()["version"] == version)
}

#[test]
fn a_new_cluster_has_the_latest_version_and_says_so_in_its_snapshot_file() {
    let cluster = Cluster::start(1);
    assert_eq!(run(&cluster, "etcdctl cluster-version"), "11\n");
    assert_eq!(run(&cluster, "etcdctl cluster-version raise"), "11\n");
    let snapshot = cluster
        .directory()
        .join("m0.etcd/snap/0000000000000001-0000000000000001.snap");
    assert!(
        std::fs::read(snapshot)
            .expect("a file")
            .starts_with(b"oxetcd.s\x0b\0\0\0")
    );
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
    cluster.wait_for(0, |member| has_version(member, 10));
    assert!(!cluster.members[0].log().contains("migrating"));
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
