//! The v3 keyspace in backups, recoveries and repairs, at the quota, and with a slow watcher.

use std::fs;

use serde_json::{Value, json};

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS};
use crate::grpc::Channel;
use crate::recovery::run;
use crate::v3_keys::{Keys, decode, encode};

fn keys_at(cluster: &Cluster, number: usize) -> Keys {
    cluster.wait_for(number, |member| {
        let read = member.get("/v2/keys/?quorum=true");
        read.is_ok_and(|response| response.status == 200)
    });
    Keys::at(cluster.members[number].client)
}

fn number(field: &Value) -> i64 {
    field.as_str().expect("a string").parse().expect("a number")
}

#[test]
fn a_stored_backup_of_version_3_opens_whole_and_recoveries_raise_the_revision() {
    let mut cluster = Cluster::prepare(1, &[]);
    let backup = include_bytes!("../data/cluster-version-3/backup.snap");
    fs::write(cluster.directory().join("backup.snap"), backup).expect("written");
    run(
        &cluster,
        "etcdctl snapshot restore --keep-expired --name=m0 --data-dir=m0.etcd backup.snap",
    );
    let mut before = 7;
    for _ in ["restored", "forced"] {
        cluster.members[0].start();
        let keys = keys_at(&cluster, 0);
        let all = json!({"key": encode("/"), "range_end": encode("0")});
        let expected = json!([
            {"key": "L2E=", "create_revision": "2", "mod_revision": "7", "version": "3", "value": "Mw=="},
            {"key": "L2hlbGQ=", "create_revision": "6", "mod_revision": "6", "version": "1", "value": "eQ==", "lease": "7"},
        ]);
        assert_eq!(keys.call("kv/range", &all)["kvs"], expected);
        let lease = keys.call("lease/timetolive", &json!({"ID": 7, "keys": true}));
        assert_eq!(lease["keys"], json!(["L2hlbGQ="]));
        let role = keys.call("auth/role/get", &json!({"role": "web"}));
        assert_eq!(decode(&role["perm"][0]["key"]), "/web/");
        assert_eq!(run(&cluster, "etcdctl get /tree"), "v2\n");

        let past = keys.try_call("kv/range", &json!({"key": "L2E=", "revision": before}));
        assert!(past.is_err_and(|why| why.ends_with("has been compacted")));
        let revision = number(&keys.put("next", ""));
        assert!(revision > before + 1000, "{revision} after {before}");
        before = revision;
        cluster.members[0].kill();
        cluster.members[0].add_argument("-force-new-cluster");
    }
}

#[test]
fn a_member_with_only_v3_keys_is_not_set_aside_as_empty() {
    let mut cluster = Cluster::prepare(1, &[]);
    cluster.members[0].start();
    keys_at(&cluster, 0).put("/a", "1");
    let other = Cluster::start(1);
    cluster.members[0].kill();
    cluster.members[0].add_argument(&format!("-peers={}", other.members[0].peer));
    let log = cluster.members[0].start_failing(65);
    assert!(log.contains("1 client key"), "{log}");
}

#[test]
fn a_damaged_member_gets_its_versions_and_leases_back() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    let keys = keys_at(&cluster, 0);
    keys.grant(7, 600);
    keys.call(
        "kv/put",
        &json!({"key": "YQ==", "value": "MQ==", "lease": 7}),
    );
    keys.put("a", "2");
    cluster.members[2].kill();
    for file in fs::read_dir(cluster.directory().join("m2.etcd/snap")).expect("a folder") {
        fs::write(file.expect("a file").path(), "damaged").expect("written");
    }
    cluster.members[2].start();
    cluster.wait_for(2, Member::is_voter);
    let healed = keys_at(&cluster, 2);
    let past = healed.call("kv/range", &json!({"key": "YQ==", "revision": 2}));
    assert_eq!(past["kvs"][0]["lease"], "7");
    let [one, other] = [keys, healed].map(|keys| keys.call("maintenance/hashkv", &json!({})));
    assert_eq!(one["hash"], other["hash"]);
}

#[test]
fn old_versions_are_compacted_before_the_quota_refuses_a_write() {
    let cluster = Cluster::start_with(1, &["-quota-backend-bytes=400000"]);
    let (keys, member) = (keys_at(&cluster, 0), &cluster.members[0]);
    for _ in 0..100 {
        keys.put("a", &"x".repeat(60_000));
    }
    let size = || keys.call("maintenance/status", &json!({}))["dbSize"].clone();
    let size = || size().as_str().and_then(|size| size.parse::<u64>().ok());
    cluster.wait_for(0, |_| size().is_some_and(|size| size < 400_000));
    let log = member.log();
    assert!(log.contains("compacting automatically") && !log.contains("ALARM"));
}

#[test]
fn retained_versions_fill_the_quota_of_both_keyspaces_until_they_are_compacted() {
    let options = [
        "-quota-backend-bytes=170000",
        "-auto-compaction-retention=72h",
    ];
    let cluster = Cluster::start_with(1, &options);
    let keys = keys_at(&cluster, 0);
    keys.grant(7, 600);
    let v2_status = |member: &Member| member.put("/v2/keys/d/", "dir=true").map(|it| it.status);
    for _ in 0..3 {
        keys.put("a", &"x".repeat(60_000));
    }
    let ready = |member: &Member| member.get("/readyz").expect("a response");
    cluster.wait_for(0, |member| ready(member).body.contains("NOSPACE"));
    assert_eq!(
        keys.try_call("kv/put", &json!({"key": "Yg=="})),
        Err("etcdserver: mvcc: database space exceeded".to_owned())
    );
    assert_eq!(v2_status(&cluster.members[0]).ok(), Some(507));
    let alarms = cluster.members[0].get("/v2/alarms").expect("a response");
    let remedy = "66 % of it are old v3 versions: run 'etcdctl v3 compact 4'";
    assert!(alarms.body.contains(remedy), "{}", alarms.body);
    assert_eq!(
        keys.call("lease/keepalive", &json!({"ID": 7}))["result"]["TTL"],
        "600"
    );
    keys.call("kv/compaction", &json!({"revision": 4}));
    cluster.wait_for(0, |member| ready(member).status == 200);
    keys.put("b", "");
}

#[test]
fn a_transaction_cannot_read_more_than_fits_in_a_response() {
    let cluster = Cluster::start(1);
    let keys = keys_at(&cluster, 0);
    keys.put("a", &"x".repeat(1_000_000));
    let reads = vec![json!({"request_range": {"key": "YQ=="}}); 40];
    let txn = json!({"success": vec![json!({"request_txn": {"success": reads}}); 40]});
    let refused = keys.try_call("kv/txn", &txn);
    assert!(refused.is_err_and(|why| why.contains("exceeds 1 GiB")));
}

#[test]
fn the_gateway_refuses_keys_that_are_not_encoded() {
    let cluster = Cluster::start(1);
    let keys = keys_at(&cluster, 0);
    for key in ["/cfg/a", "YQ", "my-keys_"] {
        let refused = keys.try_call("kv/put", &json!({"key": key}));
        assert!(
            refused.is_err_and(|why| why.contains("illegal base64")),
            "{key}"
        );
    }
    keys.call("kv/put", &json!({"key": "YQ==\n"}));
}

/// A queue would have delivered all events, or ended the watch before the compaction.
#[tokio::test(flavor = "multi_thread")]
async fn a_watcher_that_does_not_read_falls_behind_until_a_compaction_passes_it() {
    let cluster = Cluster::start(1);
    let keys = keys_at(&cluster, 0);
    let channel = Channel::connect(cluster.members[0].client).await;
    let mut watch = channel.watch().await;
    let value = "x".repeat(300_000);
    let last = (0..40).map(|_| number(&keys.put("a", &value))).max();
    keys.call(
        "kv/compaction",
        &json!({"revision": last, "physical": true}),
    );
    let mut next = 2;
    let ended = loop {
        let response = watch.next().await;
        let Some(events) = response["events"].as_array() else {
            break response;
        };
        for event in events {
            assert_eq!(number(&event["kv"]["mod_revision"]), next);
            next += 1;
        }
    };
    assert!(next > 2 && Some(next) < last, "{next}");
    assert_eq!(Some(number(&ended["compact_revision"])), last);
}

#[test]
fn the_gateway_refuses_two_variants_of_a_oneof() {
    let cluster = Cluster::start(1);
    let keys = keys_at(&cluster, 0);
    let key = json!({"key": "aw=="});
    let compare = |fields: Value| json!({"compare": [fields]});
    for request in [
        compare(json!({"key": "aw==", "target": "MOD", "mod_revision": 7, "create_revision": 0})),
        compare(json!({"key": "aw==", "target": "VALUE", "value": "", "version": "0"})),
        json!({"success": [{"request_put": key, "requestDeleteRange": key}]}),
    ] {
        let error = keys.try_call("kv/txn", &request).expect_err("refused");
        assert!(error.contains("exclude each other"), "{error}");
    }
    let one = json!({"key": "aw==", "target": "MOD", "mod_revision": 0, "create_revision": null});
    assert_eq!(keys.call("kv/txn", &compare(one))["succeeded"], true);
}
