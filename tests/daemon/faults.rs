//! Damaged, replaced and hung disks, and lost leaders: what the members do by themselves.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS, TIMEOUT};
use crate::healing::wait_for_witness;
use crate::sync::slow_down;

/// The case `failover` of `tests/bench/compare` measures how long the replacement takes.
#[test]
fn a_lost_leader_is_replaced_and_no_write_is_lost() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    for round in 0..5 {
        let leader = cluster.wait_for_leader(0);
        let survivor = (leader + 1) % 3;
        let before = format!("/before-{round}");
        cluster.wait_for(leader, |member| member.try_set(&before, "x"));

        cluster.members[leader].kill();
        let after = format!("/after-{round}");
        cluster.wait_for(survivor, |member| member.try_set(&after, "x"));
        cluster.wait_for(survivor, |member| member.has(&before));

        cluster.members[leader].start();
        cluster.wait_for(leader, |member| member.has(&after));
    }
}

/// Lower the limit on open files of a running member, and let clients use up what is left.
fn exhaust_descriptors(member: &Member, limit: &str) -> Vec<TcpStream> {
    let lowered = isolated("prlimit")
        .args([limit, "--pid", &member.pid().to_string()])
        .status();
    assert!(lowered.expect("prlimit").success());
    let connect = |_| TcpStream::connect_timeout(&member.client, TIMEOUT).expect("connected");
    (0..200).map(connect).collect()
}

/// The member raises the soft limit again.
#[test]
fn clients_leave_descriptors_to_the_log() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let _connections = exhaust_descriptors(member, "--nofile=64:");
    let form = format!("value={}", "x".repeat(1_000_000));
    for number in 0..20 {
        let answer = member.put(&format!("/v2/keys/large/{}", number % 4), &form);
        assert!(answer.expect("it serves").status < 300);
    }
}

/// It cannot raise the hard limit. The client that writes was there before.
#[test]
fn the_log_has_spare_descriptors() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let mut stream = TcpStream::connect_timeout(&member.client, TIMEOUT).expect("connected");
    let mut writer = stream.try_clone().expect("a second handle");
    let _connections = exhaust_descriptors(member, "--nofile=64:64");
    cluster.wait_for(0, |member| {
        member.log().contains("cannot accept a connection")
    });
    let writing = std::thread::spawn(move || {
        let form = format!("value={}", "x".repeat(1_000_000));
        for number in (0..20).rev() {
            let connection = if number == 0 { "close" } else { "keep-alive" };
            let head = format!(
                "PUT /v2/keys/large/{} HTTP/1.1\r\nHost: localhost\r\nConnection: {connection}\r\n\
                 Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n",
                number % 4,
                form.len()
            );
            writer.write_all((head + &form).as_bytes()).expect("sent");
        }
    });
    let mut answers = String::new();
    stream.read_to_string(&mut answers).expect("answers");
    writing.join().expect("all sent");
    let written = answers.matches("HTTP/1.1 20").count();
    assert_eq!(written, 20, "{}", member.log());
}

/// A member whose data directory is replaced by an older copy receives again what it had acknowledged.
#[test]
fn an_older_copy_of_a_directory_catches_up() {
    let mut cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    let leader = cluster.wait_for_leader(0);
    let victim = (leader + 1) % 3;
    cluster.members[victim].kill();
    let directory = cluster.directory().join(format!("m{victim}.etcd"));
    let copy = cluster.directory().join("copy");
    copy_folder(&directory, &copy);
    cluster.members[victim].start();
    cluster.wait_for_size(victim, 3);
    for number in 0..20 {
        let answer = cluster.members[victim].put(&format!("/v2/keys/kept/{number}"), "value=x");
        assert_eq!(answer.expect("it serves").status, 201);
    }
    cluster.members[victim].kill();
    fs::remove_dir_all(&directory).expect("removed");
    copy_folder(&copy, &directory);
    // Idle: the leader has nothing to send by itself.
    cluster.members[victim].start();
    cluster.wait_for(victim, |member| {
        let listing = member.get("/v2/keys/kept");
        listing.is_ok_and(|answer| {
            let nodes = answer.json()["node"]["nodes"].as_array().map(Vec::len);
            nodes == Some(20)
        })
    });
    cluster.wait_for_size(victim, 3);
    let log = cluster.members[victim].log();
    assert!(
        log.contains("are missing from its log") && !log.contains("panicked"),
        "{log}"
    );
}

/// A member on its own refuses to start without the last write that it acknowledged.
#[test]
fn damage_to_the_last_write_is_noticed() {
    let mut cluster = Cluster::start(1);
    let value = "a-value-that-is-easy-to-find";
    let answer = cluster.members[0].put("/v2/keys/last", &format!("value={value}"));
    assert_eq!(answer.expect("it serves").status, 201);
    wait_for_witness(&cluster, 0);
    cluster.members[0].kill();
    let segment = newest_segment(&cluster.directory().join("m0.etcd/wal"));
    let mut bytes = fs::read(&segment).expect("readable");
    let found = bytes
        .windows(value.len())
        .rposition(|window| window == value.as_bytes());
    bytes[found.expect("the value is in the log")] ^= 1;
    fs::write(&segment, &bytes).expect("writable");
    let log = cluster.members[0].start_failing(65);
    assert!(log.contains("is damaged at byte"), "{log}");
}

/// A leader whose disk hangs hands the lead over and says what is wrong; keys still expire.
#[test]
#[ignore = "needs strace"]
fn a_leader_with_a_hung_disk_gives_way() {
    let cluster = Cluster::start_with(3, &[QUICK_ELECTIONS]);
    let leader = cluster.wait_for_leader(0);
    let other = (leader + 1) % 3;
    let answer = cluster.members[other].put("/v2/keys/short", "value=x&ttl=2");
    assert_eq!(answer.expect("it serves").status, 201);
    // The disk hangs for longer than all waits of the test together.
    let tracer = slow_down(&cluster.members[leader], 10 * TIMEOUT);
    // This write hangs on the leader's disk; the others have it.
    cluster.wait_for(other, |member| member.try_set("/hung", "x"));
    cluster.wait_for(other, |member| {
        member
            .leader()
            .is_some_and(|name| name != format!("m{leader}"))
    });
    cluster.wait_for(leader, |member| {
        member.log().contains("ALARM: the disk does not respond")
    });
    // The health endpoint has the alarm's text only for a moment, and then the age of the write.
    cluster.wait_for(leader, |member| {
        member.get("/health").is_ok_and(|answer| {
            answer.status == 503
                && answer
                    .body
                    .contains("a write to the log has not been synced")
        })
    });
    cluster.wait_for(other, |member| {
        let answer = member.get("/v2/keys/short?quorum=true");
        answer.is_ok_and(|answer| answer.status == 404)
    });
    drop(tracer);
}

fn newest_segment(folder: &Path) -> PathBuf {
    let files = fs::read_dir(folder).expect("a log");
    let files = files.map(|file| file.expect("a file").path());
    files
        .filter(|path| path.extension().is_some_and(|end| end == "wal"))
        .max()
        .expect("a segment")
}

fn copy_folder(from: &Path, to: &Path) {
    let copied = isolated("cp").arg("-a").args([from, to]).status();
    assert!(copied.expect("cp").success());
}
