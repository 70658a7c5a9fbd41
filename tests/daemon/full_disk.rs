//! A full disk, and a store that has reached its quota.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, TIMEOUT};
use crate::http::request;
use crate::wait::eventually;

/// The size of the small file system: for the log, its next segment, and little else.
const SIZE: &str = "size=48m,mode=0700";

/// A file system in memory, until it is dropped.
struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Mounts one at `path`.
    fn mount(path: &Path) -> Self {
        fs::create_dir(path).expect("a directory");
        let mounted = isolated("mount")
            .args(["-t", "tmpfs", "-o", SIZE, "tmpfs"])
            .arg(path)
            .output()
            .expect("mount runs");
        assert!(mounted.status.success(), "{mounted:?}");
        Self { path: path.into() }
    }

    /// Use up all space.
    fn fill(&self) {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.ballast())
            .expect("a file");
        for length in [1 << 20, 4096] {
            while file.write_all(&vec![b'x'; length]).is_ok() {}
        }
    }

    fn free_up(&self) {
        fs::remove_file(self.ballast()).expect("it was filled");
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = isolated("umount").arg("-l").arg(&self.path).status();
    }
}

#[test]
#[ignore = "needs root, to mount a file system"]
fn a_full_disk_stops_writes_and_nothing_else() {
    let mut cluster = Cluster::prepare(1, &["-snapshot-count=100"]);
    let disk = SmallDisk::mount(&cluster.directory().join("m0.etcd"));
    cluster.members[0].start();
    cluster.wait_for(0, |member| {
        let put = member.put("/v2/keys/kept", "value=1");
        put.is_ok_and(|answer| answer.status < 300)
    });
    let short = cluster.members[0].put("/v2/keys/short", "value=1&ttl=1");
    assert_eq!(short.expect("it serves").status, 201);
    disk.fill();
    let form = format!("value={}", "x".repeat(200_000));
    cluster.wait_for(0, |member| {
        let answer = member.put("/v2/keys/large", &form).expect("it serves");
        answer.status == 503 && answer.body.contains("the disk of this member is full")
    });
    let ready = cluster.members[0].get("/readyz").expect("it serves").body;
    assert!(
        ready.contains("[-]disk failed: the disk is full"),
        "{ready}"
    );
    let metrics = cluster.members[0].get("/metrics").expect("it serves").body;
    assert!(
        metrics.contains("oxetcd_alarm{alarm=\"NOSPACE\"} 1"),
        "{metrics}"
    );
    cluster.wait_for(0, |member| {
        let alarms = member.get("/v2/alarms").expect("it serves").body;
        alarms.contains("\"alarm\":\"NOSPACE\",\"reason\":\"the disk is full\"")
    });
    // It expires, and deletes are served.
    cluster.wait_for(0, |member| {
        member.get("/v2/keys/short").expect("it serves").status == 404
    });
    let client = cluster.members[0].client;
    let deleted = request(client, "DELETE", "/v2/keys/large", "", TIMEOUT);
    assert!(matches!(deleted.expect("it serves").status, 200 | 404));

    cluster.members[0].kill();
    disk.fill();
    cluster.members[0].start();
    cluster.wait_for(0, |member| {
        let kept = member.get("/v2/keys/kept?quorum=true");
        kept.is_ok_and(|answer| answer.status == 200)
    });
    cluster.wait_for(0, |member| {
        member
            .put("/v2/keys/new", "value=1")
            .expect("it serves")
            .status
            >= 500
    });
    disk.free_up();
    cluster.wait_for(0, |member| {
        member
            .put("/v2/keys/new", "value=1")
            .expect("it serves")
            .status
            < 300
    });
    let alarms = cluster.members[0]
        .get("/v2/alarms")
        .expect("it serves")
        .body;
    assert_eq!(alarms, "{\"alarms\":[]}\n");
}

/// The member fills its small disk itself. Deletes are enough for it to go on.
#[test]
#[ignore = "needs root, to mount a file system"]
fn deletes_make_room_on_a_disk_that_is_full_of_keys() {
    let mut cluster = Cluster::prepare(1, &["-snapshot-count=100", "-watch-history-bytes=100000"]);
    let _disk = SmallDisk::mount(&cluster.directory().join("m0.etcd"));
    cluster.members[0].start();
    cluster.wait_for(0, |member| member.serves());
    let member = &cluster.members[0];
    let form = format!("value={}", "x".repeat(1_000_000));
    let mut keys = 0..200;
    let put = |key: u32| member.put(&format!("/v2/keys/d/{key}"), &form);
    let full = keys.find(|key| put(*key).expect("it serves").status == 503);
    assert!(full.is_some_and(|key| key > 5), "{full:?}");
    let target = "/v2/keys/d?recursive=true";
    let deleted = request(member.client, "DELETE", target, "", TIMEOUT);
    assert_eq!(deleted.expect("it serves").status, 200);
    // Space is freed by a snapshot, which is retried after a pause of up to 10 s.
    let is_writable = || eventually(|| put(0).expect("it serves").status < 300);
    assert!(is_writable() || is_writable(), "{}", member.log());
}

#[test]
fn a_store_at_its_quota_accepts_only_what_needs_no_space() {
    let cluster = Cluster::start_with(1, &["-quota-backend-bytes=20000"]);
    let member = &cluster.members[0];
    let form = format!("value={}", "x".repeat(20_000));
    let answer = member.put("/v2/keys/large", &form).expect("it serves");
    assert_eq!(answer.status, 201);
    cluster.wait_for(0, |member| {
        let answer = request(member.client, "POST", "/v2/keys/queue", "value=1", TIMEOUT)
            .expect("it serves");
        answer.status == 507
            && answer.body.contains("\"errorCode\":302")
            && answer
                .body
                .contains("NOSPACE: the store has reached its quota")
    });
    let ready = member.get("/readyz").expect("it serves").body;
    assert!(
        ready.contains("[-]alarms failed: writes are refused"),
        "{ready}"
    );
    // An alarm that is ended comes back while its cause remains.
    let disarmed = request(member.client, "DELETE", "/v2/alarms", "", TIMEOUT);
    let disarmed = disarmed.expect("it serves");
    assert!(
        disarmed.status == 200 && disarmed.body.contains("quota"),
        "{disarmed:?}"
    );
    cluster.wait_for(0, |member| {
        request(member.client, "POST", "/v2/keys/queue", "value=1", TIMEOUT)
            .expect("it serves")
            .status
            == 507
    });
    let deleted = request(member.client, "DELETE", "/v2/keys/large", "", TIMEOUT);
    assert_eq!(deleted.expect("it serves").status, 200);
    cluster.wait_for(0, |member| {
        member
            .put("/v2/keys/small", "value=1")
            .expect("it serves")
            .status
            < 300
    });
}
