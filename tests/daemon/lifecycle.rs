//! Start, stop and exit statuses of the daemon.

use std::time::Duration;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, exited_with};
use crate::http::{open_watch, receive};

/// `TimeoutStopSec` of the unit, after which systemd kills the daemon.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Exit status for an unusable data directory: the service manager does not restart the daemon.
const DATA_ERROR: i32 = 65;

/// Exit status for wrong options, also without a restart.
const CONFIG_ERROR: i32 = 78;

#[test]
fn logs_its_settings_at_start() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let log = member.log();
    for wanted in [
        "0.4.6",
        "m0",
        "m0.etcd",
        &member.client.to_string(),
        &member.peer.to_string(),
    ] {
        assert!(log.contains(wanted), "{wanted} is not in:\n{log}");
    }
}

#[test]
fn stops_in_time_and_closes_watches() {
    for signal in ["-TERM", "-INT"] {
        let mut cluster = Cluster::start_with(3, &["-peer-election-timeout=60000"]);
        let path = "/v2/keys/w?wait=true&stream=true";
        let watch = open_watch(cluster.members[0].client, path, "");
        cluster.members[0].signal(signal);
        let status = cluster.members[0]
            .end(STOP_TIMEOUT)
            .expect("it stops in time");
        let log = cluster.members[0].log();
        assert!(exited_with(status, 0), "{status:?}:\n{log}");
        assert!(!log.contains("timed out"), "{log}");
        assert!(log.contains("leader changed"), "no transfer in:\n{log}");
        assert_eq!(receive(watch).expect("the stream ends cleanly").status, 200);
        cluster.members[1].set("/after", "x");
    }
}

#[test]
fn a_directory_in_use_is_refused() {
    let cluster = Cluster::start(1);
    let mut second = Cluster::prepare(1, &[]);
    let taken = cluster.directory().join("m0.etcd");
    second.members[0].add_argument(&format!("-data-dir={}", taken.display()));
    let log = second.members[0].start_failing(1);
    assert!(log.contains("in use"), "{log}");
    assert_eq!(
        cluster.members[0]
            .put("/v2/keys/a", "value=1")
            .expect("it serves")
            .status,
        201
    );
}

#[test]
fn an_occupied_port_is_an_error_without_changes() {
    let cluster = Cluster::start(1);
    let mut second = Cluster::prepare(1, &[]);
    second.members[0].add_argument(&format!("-addr={}", cluster.members[0].client));
    let log = second.members[0].start_failing(1);
    assert!(
        log.contains(&cluster.members[0].client.to_string()),
        "{log}"
    );
    assert!(!second.directory().join("m0.etcd").exists());
}

#[test]
fn a_damaged_log_is_refused_without_changes() {
    let mut cluster = Cluster::start(1);
    for number in 0..20 {
        cluster.members[0].set(&format!("/d/{number}"), "abcdefgh");
    }
    cluster.members[0].kill();
    let folder = cluster.directory().join("m0.etcd/wal");
    let damaged = std::fs::read_dir(folder)
        .expect("a log")
        .flatten()
        .any(|file| {
            let mut bytes = std::fs::read(file.path()).expect("a segment");
            let found = bytes.windows(8).position(|window| window == b"abcdefgh");
            let Some(position) = found else { return false };
            bytes[position] ^= 1;
            std::fs::write(file.path(), bytes).expect("writable");
            true
        });
    assert!(damaged, "no segment holds the value");
    let log = cluster.members[0].start_failing(DATA_ERROR);
    assert!(log.contains("damaged at byte"), "{log}");
}

#[test]
fn a_foreign_directory_and_wrong_options_have_their_own_exit_statuses() {
    let mut cluster = Cluster::prepare(1, &[]);
    let folder = cluster.directory().join("m0.etcd");
    std::fs::create_dir(&folder).expect("a folder");
    std::fs::write(folder.join("holiday.jpg"), "x").expect("a file");
    cluster.members[0].start_failing(DATA_ERROR);
    cluster.members[0].add_argument("-snapshot-count=none");
    cluster.members[0].start_failing(CONFIG_ERROR);
}

#[test]
fn a_check_prints_warnings_and_starts_nothing() {
    let mut cluster = Cluster::prepare(1, &["-check"]);
    let file = cluster.directory().join("etcd.conf");
    std::fs::write(&file, "initial_cluster_state = 'new'\n").expect("a file");
    cluster.members[0].add_argument(&format!("-config={}", file.display()));
    let log = cluster.members[0].start_failing(0);
    assert!(log.contains("an option of etcd 2, ignored"), "{log}");
    assert!(!cluster.directory().join("m0.etcd").exists());
}

#[test]
fn hosts_with_the_same_peers_form_one_cluster() {
    let mut cluster = Cluster::prepare(3, &[QUICK_ELECTIONS, "-cluster-size=3"]);
    let peers: Vec<String> = cluster
        .members
        .iter()
        .map(|member| member.peer.to_string())
        .collect();
    let peers = format!("-peers={}", peers.join(","));
    for member in &mut cluster.members {
        member.add_argument(&peers);
        member.start();
    }
    cluster.wait_until_formed();
    let count = |member: &Member, event: &str| member.log().matches(event).count();
    let count_founded = |cluster: &Cluster| -> usize {
        let members = cluster.members.iter();
        members.map(|member| count(member, "cluster founded")).sum()
    };
    assert_eq!(count_founded(&cluster), 1);

    // The host that founded it has lost its data, and the others are stopped: it waits for them.
    let by_address = |number: &usize| cluster.members[*number].peer.to_string();
    let founder = (0..3).min_by_key(by_address).expect("three members");
    for member in &mut cluster.members {
        member.kill();
    }
    let data = cluster.directory().join(format!("m{founder}.etcd"));
    std::fs::remove_dir_all(data).expect("its data");
    let waiting = "waiting for the other hosts";
    let before = count(&cluster.members[founder], waiting);
    cluster.members[founder].start();
    cluster.wait_for(founder, |member| count(member, waiting) > before);
    for (number, member) in cluster.members.iter_mut().enumerate() {
        if number != founder {
            member.start();
        }
    }
    cluster.wait_for(founder, |member| {
        member
            .get("/v2/keys/formed")
            .is_ok_and(|answer| answer.status == 200)
    });
    assert_eq!(count_founded(&cluster), 1);
}
