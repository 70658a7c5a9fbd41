//! `-force` and `-force-new-cluster`: what is set aside, and starts that were interrupted.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use oxetcd_base::cluster::ClusterId;
use oxetcd_replication::wal::{DataDir, draw_member};
use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS};
use crate::copies::succeed;

fn has(member: &Member, key: &str) -> bool {
    let found = member.get(&format!("/v2/keys/{key}?quorum=true"));
    found.is_ok_and(|answer| answer.status == 200)
}

#[test]
fn the_data_is_kept_aside() {
    let mut cluster = Cluster::start(1);
    cluster.members[0].set("/old", "1");
    cluster.members[0].kill();
    cluster.members[0].add_argument("-force");
    cluster.members[0].start();
    cluster.wait_for(0, |member| member.try_set("/new", "1"));
    assert!(!has(&cluster.members[0], "old"));
    let log = cluster.members[0].log();
    assert!(
        log.contains("client keys") && log.contains("data set aside"),
        "{log}"
    );
    // What was set aside is a whole data directory.
    cluster.members[0].kill();
    let directory = cluster.directory().join("m0.etcd");
    let aside = directory.join("aside-1");
    let restored = cluster.directory().join("restored.etcd");
    std::fs::rename(&aside, &restored).expect("it was set aside");
    cluster.members[0].add_argument("-force=false");
    cluster.members[0].add_argument(&format!("-data-dir={}", restored.display()));
    cluster.members[0].start();
    cluster.wait_for(0, |member| has(member, "old"));
}

/// The cluster asks for a secret that the host does not have any more: the key of its old member is proof enough, once
/// that member is dead.
#[test]
fn the_key_that_was_set_aside_admits_the_host_again() {
    let folder = tempfile::tempdir().expect("a folder");
    let secret = folder.path().join("secret");
    std::fs::write(&secret, "5".repeat(64)).expect("written");
    std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600)).expect("closed");
    let option = format!("-peer-secret-file={}", secret.display());
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS, &option]);
    cluster.members[0].set("/kept", "1");
    cluster.members[2].kill();
    cluster.members[2].remove_argument(&option);
    cluster.members[2].add_argument("-force");
    cluster.members[2].start();
    cluster.wait_for_size(2, 3);
    assert!(has(&cluster.members[2], "kept"));
    // Without that key, the host is a stranger.
    cluster.members[2].kill();
    let directory = cluster.directory().join("m2.etcd");
    std::fs::remove_dir_all(&directory).expect("it was there");
    cluster.members[2].add_argument("-force=false");
    cluster.members[2].add_argument("-max-retry-attempts=1");
    let log = cluster.members[2].start_failing(1);
    assert!(log.contains("-peer-secret-file"), "{log}");
}

/// The disk was full, say, after the damaged data was set aside.
#[test]
fn a_start_continues_with_what_force_new_cluster_set_aside() {
    let mut cluster = Cluster::start(1);
    cluster.members[0].set("/kept", "1");
    cluster.members[0].kill();
    let directory = cluster.directory().join("m0.etcd");
    DataDir::open(&directory)
        .expect("ours")
        .set_aside()
        .expect("set aside");
    fs::write(directory.join("forced"), "pending").expect("written");
    cluster.members[0].start();
    cluster.wait_for(0, |member| has(member, "kept"));
}

#[test]
fn an_interrupted_force_new_cluster_is_completed_by_the_next_start() {
    let mut cluster = Cluster::start(3);
    cluster.members[0].set("/kept", "1");
    cluster.members.iter_mut().for_each(Member::kill);
    let directory = cluster.directory().join("m0.etcd");
    let mut directory = DataDir::open(&directory).expect("ours");
    let (id, new) = (
        draw_member().expect("an id"),
        ClusterId::new(7).expect("not zero"),
    );
    directory.restart_as_new_cluster(new, id).expect("written");
    drop(directory);
    cluster.members[0].start();
    cluster.wait_for(0, |member| {
        member
            .put("/v2/keys/new", "value=1")
            .is_ok_and(|put| put.status == 201)
    });
    assert!(has(&cluster.members[0], "kept"));
}

/// Without its member file, a directory looks empty at first.
#[test]
fn a_restore_deletes_nothing() {
    let mut cluster = Cluster::start(1);
    let backup = cluster.directory().join("backup.snap");
    let directory = cluster.directory().join("m0.etcd");
    let etcdctl = |arguments: &[&std::ffi::OsStr]| {
        let peer = format!("--peers={}", cluster.members[0].client);
        let mut command = isolated(env!("CARGO_BIN_EXE_etcdctl"));
        command.arg(peer).args(arguments).output().expect("etcdctl")
    };
    let saved = etcdctl(&["snapshot".as_ref(), "save".as_ref(), backup.as_ref()]);
    assert!(saved.status.success(), "{saved:?}");
    let files = || fs::read_dir(directory.join("wal")).expect("a log").count();
    let before = files();
    cluster.members[0].signal("-KILL");
    for name in ["member", "member.copy"] {
        fs::remove_file(directory.join(name)).expect("it was there");
    }
    let arguments = ["snapshot", "restore", "--name=m0", "--data-dir"].map(AsRef::as_ref);
    let restored = etcdctl(&[&arguments[..], &[directory.as_ref(), backup.as_ref()]].concat());
    assert_eq!(restored.status.code(), Some(1), "{restored:?}");
    assert!(before > 0 && files() == before);
    cluster.members[0].kill();
}

#[test]
fn a_forgotten_option_acts_once() {
    for option in ["-force", "-force-new-cluster", "--force-new-cluster=true"] {
        let mut cluster = Cluster::start(1);
        let mut restart = |has_option: bool| {
            let member = &mut cluster.members[0];
            member.kill();
            member.remove_argument(option);
            if has_option {
                member.add_argument(option);
            }
            member.start();
            cluster.wait_for_size(0, 1);
            let health = cluster.members[0].get("/health").expect("it serves");
            health.json()["clusterId"].take()
        };

        let forced = restart(true);
        assert_eq!(restart(true), forced, "{option}");
        assert_eq!(restart(false), forced, "{option}");
        assert_ne!(restart(true), forced, "{option}");
    }
}

#[test]
fn a_forgotten_force_keeps_later_keys_and_a_restore() {
    let mut cluster = Cluster::start_with(1, &["-force"]);
    cluster.members[0].set("/kept", "1");
    cluster.members[0].kill();
    cluster.members[0].start();
    cluster.wait_for(0, |member| has(member, "kept"));

    succeed(&cluster, "ctl snapshot save backup");
    cluster.members[0].kill();
    succeed(
        &cluster,
        "rm -r m0.etcd; ctl snapshot restore backup --data-dir m0.etcd --name m0",
    );
    let log = cluster.members[0].start_failing(78);
    assert!(log.contains("would discard the backup"), "{log}");
    cluster.members[0].remove_argument("-force");
    cluster.members[0].start();
    cluster.wait_for(0, |member| has(member, "kept"));
}

/// Waits until member 2 has recorded all three members, and stops it.
fn stop_last_of_three(cluster: &mut Cluster) {
    let record = cluster.directory().join("m2.etcd/members");
    cluster.wait_for(2, |_| {
        let text = fs::read_to_string(&record).unwrap_or_default();
        ["\"m0\"", "\"m1\"", "\"m2\""]
            .iter()
            .all(|name| text.contains(name))
    });
    cluster.members[2].kill();
}

#[test]
fn force_new_cluster_is_refused_while_the_others_have_a_quorum() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    stop_last_of_three(&mut cluster);
    cluster.members[2].add_argument("-force-new-cluster");
    let log = cluster.members[2].start_failing(78);
    assert!(log.contains("would split a cluster"), "{log}");

    // The member still belongs to its cluster.
    cluster.members[2].remove_argument("-force-new-cluster");
    cluster.members[2].start();
    cluster.wait_for(0, |member| member.try_set("/whole", "1"));
    cluster.wait_for(2, |member| has(member, "whole"));

    // One other member is no quorum.
    cluster.members[1].kill();
    cluster.members[2].kill();
    cluster.members[2].add_argument("-force-new-cluster");
    cluster.members[2].start();
    cluster.wait_for_size(2, 1);
    cluster.wait_for(2, |member| has(member, "whole"));
}

#[test]
fn force_new_cluster_accepts_the_copy_of_a_running_member() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    let mut copy = Cluster::prepare(3, &["-force-new-cluster"]);
    cluster.wait_for(2, |member| has(member, "formed"));
    stop_last_of_three(&mut cluster);
    let target = copy.directory().join("m2.etcd");
    succeed(&cluster, &format!("cp -a m2.etcd '{}'", target.display()));
    cluster.members[2].start();
    cluster.wait_for(2, |member| has(member, "formed"));

    copy.members[2].start();
    copy.wait_for_size(2, 1);
    copy.wait_for(2, |member| has(member, "formed"));
    cluster.wait_for_size(2, 3);
}
