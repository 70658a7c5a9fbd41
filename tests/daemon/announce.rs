//! `etcdctl announce`: the key follows the process, the check and the cluster.

use std::fs;

use crate::cluster::Cluster;
use crate::exec_watch::{Watcher, lines, wait};

fn announce(cluster: &Cluster, arguments: &[&str]) -> Watcher {
    let arguments = [&["announce", "/web/a"], arguments].concat();
    Watcher::start(
        cluster.directory(),
        &[cluster.members[0].client],
        &arguments,
    )
}

/// Returns the key's modifiedIndex.
fn index(cluster: &Cluster) -> Option<u64> {
    cluster.members[0].get("/v2/keys/web/a").ok()?.json()["node"]["modifiedIndex"].as_u64()
}

#[test]
fn renewals_wake_no_watcher_and_a_stop_removes_the_key() {
    let cluster = Cluster::start(1);
    for value in ["10.0.0.1:80", ""] {
        let mut announcer = announce(&cluster, &[value, "--ttl=9"]);
        wait(|| index(&cluster).is_some(), || announcer.said());
        let written = index(&cluster).expect("announced");
        wait(|| index(&cluster) > Some(written), || announcer.said());
        announcer.stop(0);
        let watch = format!("/v2/keys/web/a?wait=true&waitIndex={}", written + 1);
        let event = cluster.members[0].get(&watch).expect("an event").json();
        assert!(
            matches!(
                event["action"].as_str(),
                Some("delete" | "compareAndDelete")
            ),
            "{event}"
        );
        assert_eq!(event["prevNode"]["value"], value);
    }
}

#[test]
fn the_key_follows_the_check() {
    let cluster = Cluster::start(1);
    let check = cluster.directory().join("check");
    let mut announcer = announce(
        &cluster,
        &["v", "--ttl=600", "--check=sh check", "--check-interval=1"],
    );
    announcer.wait_until_said("check failed");
    assert_eq!(index(&cluster), None);
    for script in [
        "true",
        "false",
        "true",
        "sleep 60 & echo $! >>pids; wait",
        "true",
    ] {
        fs::write(&check, script).expect("written");
        wait(
            || index(&cluster).is_some() == (script == "true"),
            || announcer.said(),
        );
    }
    for pid in lines(&cluster.directory().join("pids")) {
        assert!(!crate::lock_processes::is_running(&pid));
    }
    cluster.members[0]
        .put("/v2/keys/web/a", "value=successor")
        .expect("set");
    announcer.stop(0);
    assert!(index(&cluster).is_some());
}

#[test]
fn the_key_returns_after_an_outage_and_expires_after_a_crash() {
    let mut cluster = Cluster::prepare(1, &[]);
    let announcer = announce(&cluster, &["v", "--ttl=2"]);
    announcer.wait_until_said("waiting for the cluster");
    cluster.members[0].start();
    wait(|| index(&cluster).is_some(), || announcer.said());
    cluster.members[0].kill();
    fs::remove_dir_all(cluster.directory().join("m0.etcd")).expect("removed");
    cluster.members[0].start();
    wait(|| index(&cluster).is_some(), || announcer.said());
    announcer.signal("-KILL");
    wait(|| index(&cluster).is_none(), || announcer.said());
}

#[test]
fn a_refusal_ends_the_command() {
    let cluster = Cluster::start(1);
    cluster.members[0]
        .put("/v2/keys/web/a", "dir=true")
        .expect("made");
    for (arguments, code, message) in [
        (&["v"][..], 4, "Not a file"),
        (&[], 4, "Value required"),
        (&["v", "--ttl=0"], 1, "expected 1 to"),
    ] {
        let mut announcer = announce(&cluster, arguments);
        assert_eq!(announcer.end().code(), Some(code));
        assert!(announcer.said().contains(message), "{}", announcer.said());
    }
}
