//! Every recovery gives a new cluster id, indices above all earlier ones, and the member's real addresses.

use std::fs;

use oxetcd_testing::process::isolated;

use crate::cluster::Cluster;
use crate::v3_keys::Keys;

/// Runs a command line in the cluster's folder, and returns its output.
pub fn run(cluster: &Cluster, line: &str) -> String {
    let mut words = line.split(' ');
    let program = words
        .next()
        .expect("a program")
        .replace("etcdctl", env!("CARGO_BIN_EXE_etcdctl"));
    let output = isolated(program)
        .args(words)
        .current_dir(cluster.directory())
        .env("ETCDCTL_PEERS", cluster.members[0].client.to_string())
        .output()
        .expect("it starts");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the cluster id, and the index of a new write.
fn position(cluster: &Cluster) -> (String, u64) {
    let member = &cluster.members[0];
    let id = member.get("/health").expect("a response").json()["clusterId"].to_string();
    let written = member.put("/v2/keys/lock", "value=1").expect("a response");
    (id, written.number("X-Etcd-Index").expect("an index"))
}

/// Replaces the data directory with `command` twice, and checks each start.
fn recover_twice(cluster: &mut Cluster, command: &str) {
    for _ in 0..2 {
        let (old_id, old_index) = position(cluster);
        cluster.members[0].kill();
        fs::remove_dir_all(cluster.directory().join("m0.etcd")).expect("removed");
        run(cluster, command);
        cluster.members[0].start();
        cluster.wait_for(0, |member| {
            let first = member
                .get("/v2/machines")
                .ok()
                .filter(|response| response.status == 200);
            first
                .inspect(|first| assert_eq!(first.body, format!("http://{}", member.client)))
                .is_some()
        });
        let (id, index) = position(cluster);
        assert_ne!(id, old_id);
        assert!(
            old_index < index && index < 1 << 53,
            "{old_index}, then {index}"
        );
    }
}

#[test]
fn forcing_an_old_copy_of_a_single_member_repeats_no_index() {
    let mut cluster = Cluster::start(1);
    cluster.members[0].kill();
    run(&cluster, "cp -a m0.etcd copy");
    cluster.members[0].start();
    cluster.wait_until_formed();
    cluster.members[0].add_argument("-force-new-cluster");
    recover_twice(&mut cluster, "cp -a copy m0.etcd");
}

#[test]
fn restoring_a_backup_again_repeats_no_index() {
    let mut cluster = Cluster::start(1);
    // The second backup is of a restored cluster.
    for _ in 0..2 {
        run(&cluster, "etcdctl snapshot save backup.snap");
        recover_twice(
            &mut cluster,
            "etcdctl snapshot restore --name=m0 --data-dir=m0.etcd backup.snap",
        );
    }
}

/// The first revision that Lua's JSON encoder rounds.
const ROUNDED: u64 = 100_000_000_000_000;

const RESTORE: &str = "etcdctl snapshot restore --name=m0 --data-dir=m0.etcd backup.snap";

/// Returns the revision of a new write.
fn write_revision(cluster: &Cluster) -> u64 {
    let revision = Keys::at(cluster.members[0].client).put("k", "v");
    let revision = revision.as_str().and_then(|text| text.parse().ok());
    revision.expect("a number")
}

/// Replaces the data directory with `command`, and returns the revision of a new write.
fn recover(cluster: &mut Cluster, command: &str) -> u64 {
    cluster.members[0].kill();
    fs::remove_dir_all(cluster.directory().join("m0.etcd")).expect("removed");
    run(cluster, command);
    cluster.members[0].start();
    cluster.wait_until_formed();
    write_revision(cluster)
}

#[test]
fn revisions_rise_and_stay_exact_in_14_digits() {
    let mut cluster = Cluster::start(1);
    let mut last = write_revision(&cluster);
    run(&cluster, "etcdctl snapshot save backup.snap");
    cluster.members[0].kill();
    run(&cluster, "cp -a m0.etcd copy");
    let copy = "cp -a copy m0.etcd";
    for command in [RESTORE, RESTORE, copy, copy] {
        if command == copy {
            cluster.members[0].add_argument("-force-new-cluster");
        }
        let revision = recover(&mut cluster, command);
        assert!(last < revision && revision < ROUNDED, "{last}, {revision}");
        last = write_revision(&cluster);
    }
}

#[test]
fn a_bump_exceeds_a_known_revision_and_later_recoveries_keep_rising() {
    let mut cluster = Cluster::start(1);
    write_revision(&cluster);
    for known in [ROUNDED / 2, 20 * ROUNDED, 39_900 * ROUNDED] {
        run(&cluster, "etcdctl snapshot save backup.snap");
        let bumped = recover(&mut cluster, &format!("{RESTORE} --bump-revision {known}"));
        assert!(bumped > known && (bumped > ROUNDED) == (known > ROUNDED));
        run(&cluster, "etcdctl snapshot save backup.snap");
        let first = recover(&mut cluster, RESTORE);
        let second = recover(&mut cluster, RESTORE);
        assert!(
            bumped < first && first < second,
            "{bumped} {first} {second}"
        );
    }
    let folder = cluster.directory().display();
    for (count, said) in [
        ("-1", "invalid value '-1'"),
        ("1e15", "invalid value '1e15'"),
        ("18446744073709551616", "too large"),
        ("18446744073709551615", "too large"),
        ("10000000000000000", "too large"),
    ] {
        let line = format!(
            "snapshot restore {folder}/backup.snap --data-dir {folder}/new --bump-revision {count}"
        );
        let (status, text) = crate::etcdctl::run(&[], &line);
        let is_named = text.contains("--bump-revision") && text.contains(said);
        assert!(status != Some(0) && is_named, "{count}: {text}");
        assert!(!cluster.directory().join("new").exists());
    }
}
