//! A full disk, and a store that has reached its quota.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, Member, TIMEOUT};
use crate::http::request;
use crate::wait::eventually;

/// The size of the small file system: for the log, its next segment, and little else.
const SIZE: &str = "size=48m,mode=0700";

/// The wrapper that runs a member as an ordinary user. Its one capability lets it reach the program in a private checkout.
const AS_NOBODY: &[&str] = &[
    "setpriv",
    "--reuid=65534",
    "--regid=65534",
    "--clear-groups",
    "--inh-caps=+dac_read_search",
    "--ambient-caps=+dac_read_search",
];

/// A small file system, which is mounted until it is dropped.
struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Mounts one in memory at `path`.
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

    /// Mounts an image at `path`, for the user of [`AS_NOBODY`]. XFS needs at least 300 MB.
    fn mount_image(path: &Path, file_system: &str) -> Self {
        let script = r#"truncate -s 320M "$1.image"; "mkfs.$2" -q "$1.image"
            mkdir "$1"; mount -o loop "$1.image" "$1"; chown 65534:65534 "$1""#;
        let mounted = isolated("sh")
            .args(["-ec", script, "sh"])
            .arg(path)
            .arg(file_system)
            .output()
            .expect("sh runs");
        assert!(mounted.status.success(), "{mounted:?}");
        Self { path: path.into() }
    }

    /// Uses up all space, including the share that ext4 keeps for root.
    fn fill(&self) {
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(self.ballast())
            .expect("a file");
        for length in [1 << 20, 4096, 1024] {
            while file.write_all(&vec![b'x'; length]).is_ok() {}
            // Writeback releases blocks that were only set aside for metadata.
            file.sync_all().expect("accepted bytes have their space");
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

#[test]
#[ignore = "needs root, to mount a file system"]
fn a_member_restarts_on_ext4_that_root_has_filled() {
    restart_on_full_disk("ext4");
}

#[test]
#[ignore = "needs root and xfsprogs, to mount a file system"]
fn a_member_restarts_on_xfs_that_root_has_filled() {
    restart_on_full_disk("xfs");
}

fn restart_on_full_disk(file_system: &str) {
    let mut cluster = Cluster::prepare(1, &[]);
    let disk = SmallDisk::mount_image(&cluster.directory().join("m0.etcd"), file_system);
    let restart = |cluster: &mut Cluster| {
        cluster.members[0].kill();
        cluster.members[0].start_under(AS_NOBODY);
        cluster.wait_for(0, |member| member.has("/?quorum=true"));
    };
    for _ in 0..8 {
        restart(&mut cluster);
    }

    // Nearly fill the first segment, so that the member depends on the preallocated next one.
    let value = "x".repeat(1_000_000);
    for key in 0..16 {
        cluster.members[0].set(&format!("/{key}"), &value);
    }
    let next_segment = disk.path.join("wal/next.tmp");
    cluster.wait_for(0, |_| {
        next_segment
            .metadata()
            .is_ok_and(|file| file.len() == 16 << 20)
    });

    // These include the tenth start, which makes the member file one byte longer.
    for key in 0..3 {
        disk.fill();
        restart(&mut cluster);
        let target = format!("/v2/keys/{key}");
        let deleted = request(cluster.members[0].client, "DELETE", &target, "", TIMEOUT);
        assert_eq!(deleted.expect("it serves").status, 200);

        if key == 1 {
            cluster.wait_for(0, |member| !member.try_set("/overflow", &value));
        }
    }

    // A power failure may leave a torn copy, which can be longer than the intact one.
    let member_file = disk.path.join("member");
    let mut torn = File::options()
        .append(true)
        .open(&member_file)
        .expect("it exists");
    torn.write_all(b"torn").expect("its block has room");
    restart(&mut cluster);
    let repaired = fs::read(member_file).expect("it exists");
    assert_eq!(
        repaired,
        fs::read(disk.path.join("member.copy")).expect("it exists")
    );

    cluster.wait_for(0, |member| !member.try_set("/new", "1"));
    disk.free_up();
    cluster.wait_for(0, |member| member.try_set("/after", "1"));

    restart(&mut cluster);
    let kept = (0..16).filter(|key| cluster.members[0].has(&format!("/{key}")));
    assert_eq!(Vec::from_iter(kept), Vec::from_iter(3..16));
    assert!(cluster.members[0].has("/after"));
}

#[test]
#[ignore = "needs root, to mount a file system"]
fn a_standby_restarts_on_a_full_disk() {
    let mut cluster = Cluster::prepare(4, &["-cluster-active-size=3"]);
    let disk = SmallDisk::mount_image(&cluster.directory().join("disk"), "ext4");
    cluster.members[3].add_argument(&format!("-data-dir={}/data", disk.path.display()));
    for number in 0..3 {
        cluster.members[number].start();
        cluster.wait_for_size(number, number + 1);
    }
    let redirects = |member: &Member| {
        member
            .get("/v2/keys/formed")
            .is_ok_and(|response| response.status == 307)
    };
    cluster.members[3].start_under(AS_NOBODY);
    cluster.wait_for(3, redirects);

    cluster.members[3].kill();
    disk.fill();
    cluster.members[3].start_under(AS_NOBODY);
    cluster.wait_for(3, redirects);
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
