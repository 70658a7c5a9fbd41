//! Exports, imports and backups with v3 keys. `tests/v3` exports from etcd 3.

use serde_json::json;

use crate::cluster::Cluster;
use crate::copies::succeed;
use crate::etcdctl::{at, lock_down};
use crate::v3_keys::{Keys, decode, encode};

/// An export of etcd 3.4 in the format `etcd-keys/2`, with a lease of 200 years and an expired one.
const FIXTURE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/data/exports/keys-2.json"
);

/// Lists each v3 key with its value and its lease.
const LIST: &str = "ctl v3 get '' --prefix -w fields | grep -E '^.(Key|Value|Lease)'";

#[test]
fn an_export_and_a_backup_bring_back_both_keyspaces() {
    let cluster = Cluster::start(1);
    let before = succeed(
        &cluster,
        "ctl export; ctl snapshot save old; ctl snapshot status old",
    );
    assert!(
        before.contains("etcd-v2-tree/1") && !before.contains("v3"),
        "{before}"
    );
    let output = succeed(
        &cluster,
        &format!(
            r#"id=$(ctl v3 lease grant 900 | cut -d' ' -f2); ctl v3 lease grant 800; ctl set /a/tree 1
               printf '\0\377' | ctl v3 put "$(printf '/a/\376')" --lease $id; ctl v3 put /a ''; ctl v3 put /ab 1
               {LIST} >expected; ctl export all; ctl snapshot save backup; ctl snapshot status backup
               ctl snapshot restore backup --data-dir restored --name n9
               for file in all backup; do
                 for lease in $(ctl v3 lease list | tail -n 2); do ctl v3 lease revoke $lease; done
                 ctl v3 del '' --from-key; ctl rm /a/tree
                 ctl import $file; ctl import $file; {LIST} | cmp - expected; ctl get /a/tree
                 ctl v3 lease timetolive $id | grep 'TTL(900s)'
               done"#
        ),
    );
    for (part, count) in [
        ("3 v3 keys and 2 leases at revision 4\n", 3),
        ("REVISION  V3 KEYS  LEASES\n4         3        2\n", 1),
        ("imported 3 of 3 v3 keys and 2 leases", 4),
    ] {
        assert_eq!(output.matches(part).count(), count, "{part}: {output}");
    }
    let member = cluster.members[0].client;
    let all = cluster.directory().join("all").display().to_string();
    at(member, "export --prefix /a", 0, "2 v3 keys and 1 leases");
    at(member, "export --prefix /ab", 0, "1 v3 keys and 0 leases");
    at(member, "export --prefix /none", 4, "Key not found");
    at(member, "export --api v2", 0, "etcd-v2-tree/1");
    at(member, "export --api v3", 0, "\"nodes\":[\n]");
    at(
        member,
        &format!("import --prefix /a {all}"),
        0,
        "2 of 2 v3 keys and 1 leases",
    );
}

#[test]
fn the_fixture_is_imported_and_a_damaged_one_changes_nothing() {
    let cluster = Cluster::start(1);
    for (edit, fault) in [
        ("s/etcd-keys.2/etcd-keys\\/99/", "unsupported format"),
        ("/grantedTtl\":9,/d", "which the file does not list"),
        ("s/\"base64\":\"/&!/", "invalid base64"),
        ("s/\"lease\"/\"leese\"/", "unknown field"),
    ] {
        let script = format!(
            "sed '{edit}' {FIXTURE} | ctl import || test $? = 1; test -z \"$(ctl v3 get '' --prefix)\""
        );
        let output = succeed(&cluster, &script);
        assert!(output.contains(fault), "{edit}: {output}");
    }
    let expected = r#"imported 2 of 3 v3 keys and 1 leases, keys expired since the export: 1
"Key" : "/text"
"Value" : "ü\n"
"Lease" : 0
"Key" : "\xff\x00"
"Value" : "\x00\xfe"
"Lease" : 9223372036854775553
"#;
    assert_eq!(
        succeed(&cluster, &format!("ctl import {FIXTURE}; {LIST}")),
        expected
    );
}

#[test]
fn an_import_stays_within_the_limits_and_names_what_is_refused() {
    let cluster = Cluster::start(1);
    let key = |name: String, size| json!({ "key": name, "value": "x".repeat(size) });
    let sizes = [vec![1; 300], vec![700_000; 3], vec![1_600_000, 1]].concat();
    let mut file: serde_json::Value =
        serde_json::from_slice(&std::fs::read(FIXTURE).expect("read")).expect("JSON");
    file["v3"]["keys"] = sizes
        .iter()
        .enumerate()
        .map(|(number, size)| key(format!("k{number:03}"), *size))
        .collect();
    std::fs::write(cluster.directory().join("large"), file.to_string()).expect("written");
    let output = succeed(
        &cluster,
        "ctl import large || test $? = 4; ctl export again",
    );
    for part in [
        "imported 304 of 305 v3 keys",
        "\"k303\": etcdserver: request is too large",
        "exported 304 v3 keys",
    ] {
        assert!(output.contains(part), "{part}: {output}");
    }
}

#[test]
fn a_user_without_v3_rights_is_told_what_is_missing() {
    let cluster = Cluster::start(1);
    succeed(
        &cluster,
        "ctl v3 put /a 1; ctl user add root:pw; ctl user add anna:pw
         ctl role add guest; ctl role grant guest --path '/*' --readwrite; ctl auth enable",
    );
    let member = cluster.members[0].client;
    for line in ["export", "export --prefix /a"] {
        at(member, line, 4, "only the keys of the v2 API, add --api v2");
    }
    at(member, "export --api v2", 0, "etcd-v2-tree/1");
    at(member, "-u anna:pw export --api v3", 4, "permission denied");
    at(member, "-u root:pw export", 0, "exported 1 v3 keys");
    at(
        member,
        &format!("import {FIXTURE}"),
        4,
        "nothing was imported",
    );
    at(
        member,
        &format!("-u anna:pw import {FIXTURE}"),
        4,
        "\"/text\": etcdserver: permission denied",
    );
    at(member, "--user root:pw v3 get /a", 0, "/a\n1\n");
}

/// Puts keys one after the other, each on its lease, which is granted if need be.
fn put_leased(keys: &Keys, all: &[(&str, &str, i64)]) {
    for (key, value, lease) in all {
        if *lease != 0 {
            drop(keys.try_call("lease/grant", &json!({"ID": lease, "TTL": 900})));
        }
        let put = json!({"key": encode(key), "value": encode(value), "lease": lease});
        keys.call("kv/put", &put);
    }
}

/// Returns the keys below `name/`, oldest first, and checks that no two were created in one revision.
fn queue(keys: &Keys, name: &str) -> Vec<String> {
    let [key, end] = ["/", "0"].map(|last| encode(format!("{name}{last}")));
    let range = json!({"key": key, "range_end": end, "sort_target": "CREATE"});
    let kvs = keys.call("kv/range", &range)["kvs"].take();
    let kvs = kvs.as_array().expect("keys");
    for pair in kvs.windows(2) {
        assert_ne!(pair[0]["create_revision"], pair[1]["create_revision"]);
    }
    kvs.iter().map(|kv| decode(&kv["key"])).collect()
}

#[test]
fn an_import_keeps_the_order_of_waiters() {
    let cluster = Cluster::start(1);
    let keys = Keys::at(cluster.members[0].client);
    let waiters = [
        ("/job/22", "", 34),
        ("/job/note", "", 0),
        ("/job/11", "", 17),
        ("/job/33", "", 51),
    ];
    put_leased(&keys, &waiters);
    // A holder that writes its key again stays the first.
    put_leased(&keys, &waiters[..1]);
    succeed(
        &cluster,
        "ctl export all; ctl export --prefix /job part; ctl snapshot save backup",
    );
    let fixture = FIXTURE.replace("keys-2", "keys-2-order-1");
    for source in ["all", "part", "backup", "--prefix /job backup", &fixture] {
        let script = format!(
            "for id in 11 22 33; do ctl v3 lease revoke $id; done; ctl v3 del '' --from-key; ctl import {source}; ctl import {source}"
        );
        let output = succeed(&cluster, &script);
        assert!(!output.contains("warning"), "{source}: {output}");
        assert_eq!(
            queue(&keys, "/job"),
            waiters.map(|(key, ..)| key),
            "{source}"
        );
    }
    let later = "sed s,etcd-order/1,etcd-order/2, all | ctl import || test $? = 1";
    assert!(succeed(&cluster, later).contains("unsupported format"));
}

#[test]
fn an_export_without_the_order_gives_one_holder_and_a_warning() {
    let cluster = Cluster::start(1);
    let keys = Keys::at(cluster.members[0].client);
    let mut file: serde_json::Value =
        serde_json::from_slice(&std::fs::read(FIXTURE).expect("read")).expect("JSON");
    // Two members of etcd have granted these; the second one is older.
    let ids = ["1111a0c1b2d3e409", "2222a0c1b2d3e301"];
    let lease = |id| json!({"id": id, "grantedTtl": 6_300_000_000_u64, "ttl": 6_300_000_000_u64});
    file["v3"]["leases"] = ids.map(lease).into();
    let key = |id| json!({"key": format!("/job/{id}"), "value": "", "lease": id});
    file["v3"]["keys"] = ids.map(key).into();
    std::fs::write(cluster.directory().join("old"), file.to_string()).expect("written");
    let output = succeed(&cluster, "ctl import old");
    assert!(
        output.contains("who holds and who waits in \"/job/\""),
        "{output}"
    );
    assert_eq!(
        queue(&keys, "/job"),
        [1, 0].map(|at| format!("/job/{}", ids[at]))
    );
}

#[test]
fn an_import_takes_no_key_from_a_live_lease() {
    let cluster = Cluster::start(1);
    let (member, keys) = (
        cluster.members[0].client,
        Keys::at(cluster.members[0].client),
    );
    let saved = [
        ("/s/leader", "old", 1),
        ("/s/plain", "old", 0),
        ("/s/config", "old", 0),
        ("/s/own", "old", 3),
    ];
    put_leased(&keys, &saved);
    succeed(
        &cluster,
        "ctl export all; ctl snapshot save backup; ctl v3 lease revoke 1",
    );
    let live = [
        ("/s/leader", "new", 2),
        ("/s/plain", "new", 2),
        ("/s/config", "new", 0),
        ("/s/own", "new", 3),
    ];
    let state = |keys: &Keys| {
        saved.map(|(key, ..)| {
            let kv = keys.call("kv/range", &json!({"key": encode(key)}))["kvs"][0].take();
            decode(&kv["value"]) + kv["lease"].as_str().unwrap_or_default()
        })
    };
    for source in ["all", "--prefix /s backup"] {
        put_leased(&keys, &live);
        let output = succeed(
            &cluster,
            &format!("ctl import {source} && exit 1 || test $? = 4"),
        );
        for part in [
            "2 of 4 v3 keys",
            "\"/s/leader\": skipped: another lease",
            "\"/s/plain\": skipped",
        ] {
            assert!(output.contains(part), "{part}: {output}");
        }
        assert_eq!(state(&keys), ["new2", "new2", "old", "old3"]);
        assert_eq!(
            keys.call("lease/timetolive", &json!({"ID": 1}))["TTL"],
            "-1"
        );
    }

    // A user who may not read writes only what is missing.
    keys.delete("/s/config");
    keys.add_user("writer", "WRITE", "/s");
    lock_down(member);
    let all = cluster.directory().join("all").display().to_string();
    at(
        member,
        &format!("-u writer:pw import {all}"),
        4,
        "needs read permission",
    );
    assert_eq!(
        state(&keys.log_in("root", "pw")),
        ["new2", "new2", "old", "old3"]
    );
}

/// Writes the file `leased`, with these keys and their leases of a TTL.
fn write_leased(cluster: &Cluster, ttl: u64, keys: &[(String, i64)]) {
    let mut file: serde_json::Value =
        serde_json::from_slice(&std::fs::read(FIXTURE).expect("read")).expect("JSON");
    let ids: std::collections::BTreeSet<i64> = keys.iter().map(|(_, id)| *id).collect();
    let lease =
        |id| json!({"id": format!("{id:016x}"), "grantedTtl": ttl, "ttl": 6_300_000_000_u64});
    file["v3"]["leases"] = ids.into_iter().map(lease).collect();
    let key =
        |(key, id): &(String, i64)| json!({"key": key, "value": "", "lease": format!("{id:016x}")});
    let mut keys = keys.to_vec();
    keys.sort();
    file["v3"]["keys"] = keys.iter().map(key).collect();
    std::fs::write(cluster.directory().join("leased"), file.to_string()).expect("written");
}

#[test]
fn leased_keys_share_transactions_except_within_a_queue() {
    let cluster = Cluster::start(1);
    let keys = Keys::at(cluster.members[0].client);
    let plain = (0..200).map(|number| (format!("/svc/k{number}"), 1 + number % 2));
    let waiters = (0..40).map(|number| {
        (
            format!("/lock{}/{}", number / 2, 1 + number % 2),
            1 + number % 2,
        )
    });
    write_leased(&cluster, 900, &plain.chain(waiters).collect::<Vec<_>>());
    assert!(succeed(&cluster, "ctl import leased").contains("240 of 240"));
    assert_eq!(keys.put("/next", ""), "5");
    assert_eq!(queue(&keys, "/lock7").len(), 2);
}

#[test]
fn an_import_reports_waiters_with_one_create_revision() {
    let cluster = Cluster::start(1);
    let keys = Keys::at(cluster.members[0].client);
    let puts = [1, 2].map(|id| {
        keys.grant(id, 900);
        json!({"request_put": {"key": encode(format!("/job/{id}")), "lease": id}})
    });
    keys.call("kv/txn", &json!({ "success": puts }));
    let output = succeed(
        &cluster,
        "ctl export all; ctl import all && exit 1 || test $? = 4",
    );
    assert!(output.contains("\"/job/\": keys of this lock"), "{output}");
    succeed(&cluster, "ctl v3 del /job/ --prefix; ctl import all");
    assert_eq!(queue(&keys, "/job").len(), 2);
}

#[test]
fn an_empty_prefix_neither_deletes_nor_grants_all_keys() {
    let script = r#"ctl v3 put a 1; ctl role add web
        if ctl v3 del --prefix ''; then exit 1; fi
        if printf '\ndel "" --prefix\n\n\n' | ctl v3 txn; then exit 1; fi
        if ctl role grant web --key '' --prefix --readwrite; then exit 1; fi
        if ctl v3 role grant-permission web readwrite '' --prefix; then exit 1; fi
        if ctl role grant web --key '' --range-end x --readwrite; then exit 1; fi
        if ctl v3 role grant-permission web readwrite '' x; then exit 1; fi
        if ctl role get web | grep V3; then exit 1; fi
        ctl role grant web --key '' --from-key --readwrite; ctl role get web | grep 'all keys'
        ctl v3 role grant-permission web read --from-key ''
        test $(ctl v3 del --from-key '') = 1
        ctl v3 put a 1"#;
    let cluster = Cluster::start(1);
    let output = succeed(&cluster, script);
    assert_eq!(output.matches("key is empty").count(), 6, "{output}");

    let (etcdctl, member) = (env!("CARGO_BIN_EXE_etcdctl"), cluster.members[0].client);
    let script = format!("ETCDCTL_DEFAULT_API=3 '{etcdctl}' --endpoints {member} del --prefix ''");
    assert_eq!(succeed(&cluster, &script), "1\n");
}
