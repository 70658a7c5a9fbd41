//! The start of a member whose data is below cluster version 10. `releases` checks that the data of each release is whole
//! afterwards.

use std::fs;
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use oxetcd_replication::wal::DataDir;
use oxetcd_testing::process::isolated;

use crate::cluster::{Member, TIMEOUT, exited_with};
use crate::copies::succeed;
use crate::etcdctl::at;
use crate::releases::{Fixture, Release, WITH_V3, assert_v3_whole};

const VERSION_4: Release = WITH_V3[1];
const VERSION_9: Release = WITH_V3[7];

const COPY: &str = "m0.etcd/before-version-10";

/// Returns the cluster version in the header of the newest snapshot of a data directory.
fn read_snapshot_version(fixture: &Fixture, directory: &str) -> u8 {
    let newest = fixture.shell(&format!("ls {directory}/snap/*.snap | tail -n 1"));
    fs::read(fixture.path(newest.trim())).expect("a snapshot")[8]
}

/// Returns the checksums of the files that a member needs to start, except for its count of starts.
fn list_data(fixture: &Fixture, directory: &str) -> String {
    fixture.shell(&format!("cd {directory}; cksum key snap/*.snap wal/*.wal"))
}

#[test]
fn the_old_data_is_kept_as_a_private_data_directory() {
    let mut fixture = Fixture::new(VERSION_9, "single", 1);
    let original = list_data(&fixture, "m0.etcd");

    for _ in 0..2 {
        fixture.restart_whole();
        assert_eq!(read_snapshot_version(&fixture, "m0.etcd"), 10);
        assert_eq!(list_data(&fixture, COPY), original);
    }
    let permissions = fs::metadata(fixture.path(COPY))
        .expect("a copy")
        .permissions();
    assert_eq!(permissions.mode() & 0o777, 0o700);
    let client = fixture.cluster.members[0].client;
    at(client, "history", 0, "cluster-version raise");

    // Go back to the copy, which lacks what was written since.
    fixture.cluster.members[0].set("/later", "1");
    fixture.cluster.members[0].kill();
    fixture.shell(&format!("mv {COPY} copy; rm -r m0.etcd; mv copy m0.etcd"));
    fixture.restart_whole();
}

#[test]
fn doctor_names_the_copy_until_it_is_deleted() {
    let mut fixture = Fixture::new(VERSION_9, "single", 1);
    fixture.restart_whole();

    // The status of `doctor` also depends on the load of the machine.
    let doctor = "ctl doctor || true";
    let has_warning = || succeed(&fixture.cluster, doctor).contains("before-version-");
    assert!(has_warning());

    // The migration of an earlier release has left its copy under another name.
    fixture.shell(&format!("mv {COPY} m0.etcd/before-version-9"));
    assert!(has_warning());
    fixture.shell("rm -r m0.etcd/before-version-9");
    assert!(!has_warning());
}

#[test]
fn a_new_cluster_is_forced_at_version_10_and_keeps_a_copy() {
    let mut fixture = Fixture::new(VERSION_4, "cluster", 4);
    fixture.cluster.members[0].add_argument("-force-new-cluster");
    fixture.cluster.members[0].start();
    fixture.cluster.wait_for(0, |member| member.has("/last"));

    assert_eq!(read_snapshot_version(&fixture, "m0.etcd"), 10);
    assert_eq!(read_snapshot_version(&fixture, COPY), 4);
}

/// `tests/data/cluster-version-9/make-raised` recorded the directory.
#[test]
fn a_directory_that_was_raised_to_version_9_without_a_snapshot_is_migrated() {
    let mut fixture = Fixture::new(VERSION_4, "v3", 1);
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/data/cluster-version-9/raised.tar.gz"
    );
    fixture.shell(&format!("rm -r m0.etcd; tar -xf '{archive}'"));
    assert_eq!(read_snapshot_version(&fixture, "m0.etcd"), 4);

    for _ in 0..2 {
        fixture.restart_whole();
        assert_v3_whole(&fixture, true);
        assert_eq!(read_snapshot_version(&fixture, "m0.etcd"), 10);
    }
    assert_eq!(read_snapshot_version(&fixture, COPY), 4);
}

/// `tests/data/cluster-version-10/make-raised` recorded the directory.
#[test]
fn a_directory_that_was_raised_without_a_snapshot_gets_one_and_no_copy() {
    let mut fixture = Fixture::new(VERSION_9, "v3", 1);
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/data/cluster-version-10/raised.tar.gz"
    );
    fixture.shell(&format!("rm -r m0.etcd; tar -xf '{archive}'"));
    assert_eq!(read_snapshot_version(&fixture, "m0.etcd"), 9);

    for _ in 0..2 {
        fixture.restart_whole();
        assert_v3_whole(&fixture, true);
        assert_eq!(read_snapshot_version(&fixture, "m0.etcd"), 10);
    }
    assert!(!fixture.path(COPY).exists());
}

/// Returns the notifications for the service manager, up to the first one that contains `text`.
fn receive_until(socket: &UnixDatagram, text: &str) -> String {
    let mut received = String::new();
    let mut buffer = [0; 4096];
    let started = Instant::now();
    while !received.contains(text) {
        assert!(started.elapsed() < TIMEOUT, "no {text:?} in {received}");
        let length = socket.recv(&mut buffer).expect("a notification");
        received.push_str(&String::from_utf8_lossy(&buffer[..length]));
    }
    received
}

#[test]
fn a_member_names_whom_it_waits_for_and_serves_with_a_majority() {
    let mut fixture = Fixture::new(VERSION_9, "cluster", 4);
    let path = fixture.path("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let variable = format!("NOTIFY_SOCKET={}", path.display());
    let waiting =
        "STATUS=migrating to cluster version 10: waiting for m1, m2 (start them with this release)";

    let member = &mut fixture.cluster.members[0];
    member.start_under(&["env", &variable]);
    let received = receive_until(&socket, waiting);
    assert!(received.contains("EXTEND_TIMEOUT_USEC="), "{received}");
    assert!(!received.contains("READY=1"), "{received}");

    // Only the peer port is open, and it takes no host's report.
    let connected = TcpStream::connect(member.client).map_err(|error| error.kind());
    assert_eq!(connected.err(), Some(ErrorKind::ConnectionRefused));
    let name = member.get_from_peer_port("/name").expect("a response");
    assert_eq!(name.body, "m0");
    let report = member.request_peer("PUT", "/v2/fleet", "{}");
    assert_eq!(report.expect("a response").status, 503);

    // A stop during the wait is no failure, and leaves the data at its version.
    member.signal("-TERM");
    assert!(exited_with(member.end(TIMEOUT).expect("it ends"), 0));
    assert_eq!(read_snapshot_version(&fixture, "m0.etcd"), 9);

    fixture.cluster.members[0].start_under(&["env", &variable]);
    fixture.cluster.members[2].start();
    receive_until(&socket, "READY=1");
    fixture.assert_whole(0);

    // The member that was down catches up with the raise.
    fixture.cluster.members[1].start();
    fixture.assert_whole(1);
    assert_eq!(read_snapshot_version(&fixture, "m1.etcd"), 10);
}

/// Starts the first member alone, and returns once it waits for the others.
fn start_waiting(fixture: &mut Fixture) {
    let count = |member: &Member| member.log().matches("waiting for m1, m2").count();
    let before = count(&fixture.cluster.members[0]);
    fixture.cluster.members[0].start();
    fixture.cluster.wait_for(0, |member| count(member) > before);
}

#[test]
fn the_first_copy_is_kept_until_an_old_release_has_run() {
    let mut fixture = Fixture::new(VERSION_9, "cluster", 4);
    start_waiting(&mut fixture);
    fixture.cluster.members[0].kill();
    let first = fixture.shell(&format!("cat {COPY}/member"));

    for _ in 0..2 {
        start_waiting(&mut fixture);
        fixture.cluster.members[0].kill();
        assert_eq!(fixture.shell(&format!("cat {COPY}/member")), first);
    }

    // Count a start as every release does.
    let mut directory = DataDir::open(&fixture.path("m0.etcd")).expect("a directory");
    directory.boot().expect("counted");
    drop(directory);
    let latest = fixture.shell("cat m0.etcd/member");
    assert_ne!(latest, first);

    start_waiting(&mut fixture);
    assert_eq!(fixture.shell(&format!("cat {COPY}/member")), latest);
}

#[test]
fn the_copy_is_set_aside_with_its_member() {
    let mut fixture = Fixture::new(VERSION_9, "single", 1);
    fixture.restart_whole();
    fixture.cluster.members[0].kill();

    fixture.cluster.members[0].add_argument("-force");
    fixture.cluster.members[0].start();
    fixture.cluster.wait_for(0, Member::serves);
    assert!(!fixture.path(COPY).exists());
    let aside = "m0.etcd/aside-1/before-version-10";
    assert_eq!(read_snapshot_version(&fixture, aside), 9);
}

#[test]
fn the_copy_of_another_member_does_not_count() {
    let mut fixture = Fixture::new(VERSION_9, "cluster", 4);
    start_waiting(&mut fixture);
    fixture.cluster.members[0].kill();
    let has_copy = |name| {
        let directory = DataDir::open(&fixture.path(name));
        directory.expect("a directory").has_copy()
    };
    assert!(has_copy("m0.etcd"));

    fixture.shell(&format!("cp -a {COPY} m1.etcd/"));
    assert!(!has_copy("m1.etcd"));
}

#[test]
fn the_unix_socket_of_a_waiting_member_refuses_requests() {
    let mut fixture = Fixture::new(VERSION_9, "cluster", 4);
    let path = fixture.path("m0.sock");
    fixture.cluster.members[0].add_argument(&format!("-unix-socket={}", path.display()));
    let request_version = || {
        let mut stream = UnixStream::connect(&path).expect("connected");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let request = b"GET /version HTTP/1.1\r\nHost: m0\r\nConnection: close\r\n\r\n";
        stream.write_all(request).expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response
    };

    start_waiting(&mut fixture);
    let refusal = request_version();
    assert!(refusal.starts_with("HTTP/1.1 503"), "{refusal}");
    assert!(refusal.contains("migrat"), "{refusal}");

    fixture.cluster.members[1].start();
    fixture.assert_whole(0);
    let response = request_version();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
}

/// Returns whether the member is killed before it serves.
fn is_killed_first(member: &mut Member) -> bool {
    let started = Instant::now();
    loop {
        if let Some(status) = member.end(Duration::from_millis(20)) {
            assert_eq!(status.signal(), Some(9), "{}", member.log());
            return true;
        }
        if member.serves() {
            return false;
        }
        assert!(started.elapsed() < TIMEOUT, "{}", member.log());
    }
}

#[test]
#[ignore = "needs strace"]
fn a_migration_that_is_killed_at_any_step_loses_nothing() {
    let mut fixture = Fixture::new(VERSION_4, "single", 1);
    let original = list_data(&fixture, "m0.etcd");
    fixture.shell("mv m0.etcd original");

    // Every step ends with one of these calls. strace counts them for each thread, so the last row singles out the thread
    // that has just renamed the new snapshot.
    let only_snapshots = format!("--trace-path={}", fixture.path("m0.etcd/snap").display());
    for (call, filter) in [
        ("fsync", None),
        ("fdatasync", None),
        ("/^rename", None),
        ("fsync", Some(only_snapshots.as_str())),
    ] {
        for step in 1.. {
            fixture.shell("rm -rf m0.etcd; cp -a original m0.etcd");
            let trace = format!("--trace={call}");
            let inject = format!("--inject={call}:signal=KILL:when={step}");
            let mut strace = vec!["strace", "--daemonize", "-f", &trace, &inject];
            strace.extend(filter);
            fixture.cluster.members[0].start_under(&strace);
            let is_killed = is_killed_first(&mut fixture.cluster.members[0]);

            fixture.restart_whole();
            fixture.cluster.members[0].kill();
            assert_eq!(read_snapshot_version(&fixture, "m0.etcd"), 10);
            assert_eq!(read_snapshot_version(&fixture, COPY), 4);
            let copied = list_data(&fixture, COPY);
            let mut unchanged = original.lines().filter(|line| !line.ends_with(".wal"));
            assert!(unchanged.all(|line| copied.contains(line)), "{copied}");

            if !is_killed {
                assert!(step > 1, "{call} {filter:?} was never interrupted");
                break;
            }
        }
    }
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn without_space_for_the_copy_nothing_is_migrated() {
    struct Mount(PathBuf);
    impl Drop for Mount {
        fn drop(&mut self) {
            let _ = isolated("umount").arg("-l").arg(&self.0).status();
        }
    }

    let mut fixture = Fixture::new(VERSION_9, "single", 1);
    let original = list_data(&fixture, "m0.etcd");
    let _mount = Mount(fixture.path("m0.etcd"));
    fixture.shell(
        "mv m0.etcd original; mkdir m0.etcd; mount -t tmpfs tmpfs m0.etcd; cp -a original/. m0.etcd
         mount -o remount,size=$(($(du -sk m0.etcd | cut -f1) + 4608))k m0.etcd",
    );

    let log = fixture.cluster.members[0].start_failing(1);
    let refusal = "a copy of its data needs 17 MiB of free space, and the disk has 4 MiB";
    assert!(log.contains(refusal), "{log}");
    assert_eq!(list_data(&fixture, "m0.etcd"), original);

    fixture.shell("mount -o remount,size=120m m0.etcd");
    fixture.restart_whole();
}
