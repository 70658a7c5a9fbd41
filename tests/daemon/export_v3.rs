//! Exports, imports and backups with v3 keys. `tests/v3` exports from etcd 3.

use crate::cluster::Cluster;
use crate::copies::succeed;
use crate::etcdctl::at;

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
                 ctl v3 del '' --prefix; ctl rm /a/tree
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
        ("s/etcd-keys.2/etcd-keys\\/3/", "unsupported format"),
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
    let key = |name: String, size| serde_json::json!({ "key": name, "value": "x".repeat(size) });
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
        "ctl v3 put /a 1; ctl user add root:pw; ctl user add anna:pw; ctl auth enable",
    );
    let member = cluster.members[0].client;
    at(
        member,
        "export",
        0,
        "warning: v3 keys, if there are any, are not exported",
    );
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

#[test]
fn a_cluster_version_without_v3_takes_no_part_of_the_file() {
    let mut cluster = Cluster::prepare(1, &[]);
    let backup = FIXTURE.replace("exports/keys-2.json", "cluster-version-2/backup.snap");
    succeed(
        &cluster,
        &format!("ctl snapshot restore {backup} --data-dir m0.etcd --name m0"),
    );
    cluster.members[0].start();
    cluster.wait_for_size(0, 1);
    let output = succeed(
        &cluster,
        &format!(
            r#"sed 's|"nodes":\[|&{{"key":"/tree","value":"1"}}|' {FIXTURE} >both; ctl export unchanged
               ctl import both || test $? = 4; if ctl get /tree; then exit 1; fi
               ctl import --api v2 both; ctl get /tree"#
        ),
    );
    assert!(
        output.contains("nothing was imported")
            && output.contains("cluster-version raise")
            && !output.contains("v3 keys, if"),
        "{output}"
    );
}
