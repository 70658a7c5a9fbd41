//! The stored data of every release opens whole. `tests/data/releases/make` recorded it.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use oxetcd_testing::process::isolated;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::cluster::{Cluster, Member, QUICK_ELECTIONS};
use crate::copies::succeed;
use crate::discovery_service::Service;
use crate::etcdctl::at;
use crate::exec_watch::{TIMEOUT, Watcher, wait_for_lines};
use crate::v3_keys::{Keys, encode};

/// The name of an archive, the last byte of its members' address, and the cluster version of its data.
pub type Release = (&'static str, u8, u8);

const FIRST: Release = ("3a6880d", 1, 1);
pub const WITH_V3: [Release; 9] = [
    ("cbf6df6", 3, 3),
    ("65ddf17c", 4, 4),
    ("6f24796d", 5, 5),
    ("41941692", 6, 6),
    ("c5af890b", 7, 7),
    ("02434693", 8, 8),
    ("25ce26ff", 9, 8),
    ("414c4dba", 10, 9),
    ("82833c472", 11, 10),
];
const RELEASES: [Release; 11] = [
    FIRST,
    ("7bf539a", 2, 1),
    WITH_V3[0],
    WITH_V3[1],
    WITH_V3[2],
    WITH_V3[3],
    WITH_V3[4],
    WITH_V3[5],
    WITH_V3[6],
    WITH_V3[7],
    WITH_V3[8],
];

const ALL_KEYS: &str = "/v2/keys/?recursive=true&sorted=true&hidden=true&quorum=true";

/// Members on recorded data, at their recorded addresses.
pub struct Fixture {
    pub cluster: Cluster,
    release: Release,
    /// Keeps other tests, also of other processes, from the addresses of this release.
    _addresses: UdpSocket,
}

fn shell(directory: &Path, script: &str) -> String {
    let output = isolated("sh")
        .args(["-ec", script])
        .current_dir(directory)
        .output()
        .expect("sh");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn unpack((name, ..): Release, arguments: &str, directory: &Path) {
    static ARCHIVES: Mutex<BTreeMap<&str, Vec<u8>>> = Mutex::new(BTreeMap::new());

    let copy = NamedTempFile::new().expect("a file");
    {
        let mut archives = ARCHIVES.lock().expect("no earlier failure");
        let archive = archives.entry(name).or_insert_with(|| repack_sparse(name));
        fs::write(&copy, archive).expect("written");
    }
    shell(
        directory,
        &format!("tar -xf '{}' {arguments}", copy.path().display()),
    );
}

/// Returns a release's files as a sparse tar archive. The recorded one has over 80 MB of preallocated
/// zeros, which take longer to decompress than most tests take to run.
fn repack_sparse(name: &str) -> Vec<u8> {
    let root = env!("CARGO_MANIFEST_DIR");
    let directory = tempfile::tempdir().expect("a directory");
    let script = format!(
        "mkdir full; tar -xf '{root}/tests/data/releases/{name}.tar.gz' -C full
         cp -a --sparse=always full sparse; cd sparse; tar --sparse -cf ../sparse.tar *"
    );
    shell(directory.path(), &script);
    fs::read(directory.path().join("sparse.tar")).expect("the archive")
}

/// Reduces TTLs to their leading digits, and expiration times to their presence.
fn timeless(mut json: Value) -> Value {
    if let Some(list) = json.as_array_mut() {
        list.iter_mut()
            .for_each(|item| *item = timeless(item.take()));
    }
    for (name, field) in json.as_object_mut().into_iter().flatten() {
        *field = match name.as_str() {
            "ttl" => ((field.as_i64().expect("seconds") + 500) / 1000).into(),
            "expiration" => (field.as_str() > Some("2020")).into(),
            _ => timeless(field.take()),
        };
    }
    json
}

fn recorded(path: &Path) -> Vec<Value> {
    let bytes = fs::read(path).expect("recorded");
    let values = serde_json::Deserializer::from_slice(&bytes).into_iter();
    values.map(|value| timeless(value.expect("JSON"))).collect()
}

fn get(member: &Member, path: &str) -> Value {
    timeless(member.get(path).expect("a response").json())
}

/// Binds an address for UDP, once its present holder has released it.
fn reserve(address: SocketAddr) -> UdpSocket {
    loop {
        match UdpSocket::bind(address) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
            bound => return bound.expect("an address on loopback"),
        }
    }
}

impl Fixture {
    pub fn new(release: Release, folder: &str, size: usize) -> Self {
        let address = |port| SocketAddr::from(([127, 33, 0, release.1], port));
        let mut cluster = Cluster::prepare(size, &[QUICK_ELECTIONS]);
        let _addresses = reserve(address(10400));
        unpack(
            release,
            &format!("--strip-components=1 {folder}"),
            cluster.directory(),
        );
        let peers = format!("-peers={}", cluster.members[0].peer);
        for (member, number) in cluster.members.iter_mut().zip(0..) {
            member.move_to(address(10400 + number), address(10700 + number));
            member.remove_argument(&peers);
        }
        Self {
            cluster,
            release,
            _addresses,
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.directory().join(name)
    }

    pub fn shell(&self, script: &str) -> String {
        shell(self.cluster.directory(), script)
    }

    pub fn checksums(&self, folder: &str) -> String {
        shell(
            &self.path(folder),
            "find . -type f ! -name lock | sort | xargs cksum",
        )
    }

    /// Compares keys, indices, TTLs, members, settings and history with the responses of the release.
    pub fn assert_whole(&self, number: usize) {
        self.cluster.wait_for(number, |member| {
            member
                .get(ALL_KEYS)
                .is_ok_and(|response| response.status == 200)
        });
        let member = &self.cluster.members[number];
        assert_eq!(get(member, ALL_KEYS), recorded(&self.path("keys.json"))[0]);
        for (event, index) in recorded(&self.path("history.json")).iter().zip(1..) {
            let watch = format!("/v2/keys/?wait=true&recursive=true&waitIndex={index}");
            assert_eq!(get(member, &watch), *event);
        }
    }

    pub fn restart_whole(&mut self) {
        self.cluster.members[0].kill();
        self.cluster.members[0].start();
        self.assert_whole(0);
    }
}

#[test]
fn a_single_member_and_its_hook_continue() {
    for release in RELEASES {
        let mut fixture = Fixture::new(release, "single hook", 1);
        let original = fixture.checksums("m0.etcd");
        // 7bf539a leaves this copy when it refuses the directory.
        fixture.shell("cp m0.etcd/member m0.etcd/member.copy");
        fixture.restart_whole();
        fixture.restart_whole();
        let has_copy = fixture.path("m0.etcd/before-version-10").exists();
        assert_eq!(has_copy, release.2 < 10, "{release:?}");
        if release == FIRST {
            assert_eq!(fixture.checksums("m0.etcd/before-upgrade"), original);
        }
        let member = &fixture.cluster.members[0];
        let script = "echo $ETCD_WATCH_KEY >>log";
        let arguments = [
            "exec-watch",
            "--recursive",
            "--state=state",
            "/a",
            "--",
            "sh",
            "-c",
            script,
        ];
        let _hook = Watcher::start(fixture.cluster.directory(), &[member.client], &arguments);
        let swapped = member.put("/v2/keys/a/binary?prevValue=%FF%00%FE", "value=x");
        assert_eq!(swapped.expect("a response").status, 200);
        wait_for_lines(&fixture.path("log"), &["/a/unhandled", "/a/binary"]);
    }
}

/// Starts the lagging member with one other, then the rest, and lets the standby join.
fn assert_cluster_continues(fixture: &mut Fixture) {
    fixture.cluster.members[1].start();
    for number in [2, 0] {
        fixture.cluster.members[number].start();
        fixture.assert_whole(number);
    }
    fixture.assert_whole(1);
    let cluster = &mut fixture.cluster;
    cluster.members[3].start();
    cluster.wait_for(3, |standby| {
        standby
            .get("/v2/keys/last")
            .is_ok_and(|response| response.status == 307)
    });
    assert_eq!(
        get(&cluster.members[0], "/v2/cluster-version")["version"],
        10
    );
    cluster.configure(0, r#"{"activeSize":4}"#);
    cluster.wait_for_size(3, 4);
    assert_eq!(
        get(&cluster.members[3], "/v2/keys/last")["node"]["value"],
        "acknowledged"
    );
}

#[test]
fn a_killed_cluster_and_its_standby_continue() {
    for release in RELEASES {
        assert_cluster_continues(&mut Fixture::new(release, "cluster", 4));
    }
}

#[test]
fn off_loopback_the_secret_is_required_before_any_change() {
    let mut fixture = Fixture::new(FIRST, "cluster", 4);
    fixture.shell("umask 077; printf '%064d' 7 >secret");
    let secret = format!("-peer-secret-file={}", fixture.path("secret").display());
    for number in 0..4 {
        let folder = format!("m{number}.etcd");
        let original = fixture.checksums(&folder);
        let member = &mut fixture.cluster.members[number];
        let advertised = "-peer-addr=member.invalid:7001";
        member.add_argument(&format!("-peer-bind-addr={}", member.peer));
        member.add_argument(advertised);
        let log = member.start_failing(78);
        assert!(log.contains("migration needs the peer secret"), "{log}");
        member.remove_argument(advertised);
        member.add_argument(&secret);
        assert_eq!(fixture.checksums(&folder), original);
    }
    assert_cluster_continues(&mut fixture);
}

#[test]
fn damage_is_refused_without_a_change() {
    let damages = [
        (FIRST, "truncate -s -1 snap/*", ".snap is damaged"),
        (
            RELEASES[1],
            "rm -f key key.copy member.copy members reserve",
            "key is missing",
        ),
    ];
    for (release, damage, message) in damages {
        let mut fixture = Fixture::new(release, "single", 1);
        shell(&fixture.path("m0.etcd"), damage);
        let original = fixture.checksums("m0.etcd");
        let log = fixture.cluster.members[0].start_failing(65);
        assert!(log.contains(message), "{log}");
        assert_eq!(fixture.checksums("m0.etcd"), original);
    }
}

#[test]
#[ignore = "needs strace"]
fn a_migration_that_is_killed_at_any_step_completes() {
    let mut fixture = Fixture::new(FIRST, "single", 1);
    let original = fixture.checksums("m0.etcd");
    fixture.shell("mv m0.etcd original");
    // Every step ends with a rename. The start after the migration renames too.
    for step in 1.. {
        fixture.shell("rm -rf m0.etcd; cp -a original m0.etcd");
        let inject = format!("--inject=/^rename:signal=KILL:when={step}");
        let member = &mut fixture.cluster.members[0];
        member.start_under(&["strace", "-f", "--trace=/^rename", &inject]);
        assert_eq!(
            member.end(TIMEOUT).and_then(|status| status.signal()),
            Some(9),
            "{}",
            member.log()
        );
        let was_complete = fixture.path("m0.etcd/before-upgrade").exists();
        fixture.restart_whole();
        fixture.cluster.members[0].kill();
        assert_eq!(fixture.checksums("m0.etcd/before-upgrade"), original);
        if was_complete {
            assert!(step > 15, "only {step} steps");
            break;
        }
    }
}

#[test]
#[ignore = "needs root, to mount a small file system"]
fn a_migration_on_a_full_disk_changes_nothing() {
    struct Mount(PathBuf);
    impl Drop for Mount {
        fn drop(&mut self) {
            let _ = isolated("umount").arg("-l").arg(&self.0).status();
        }
    }
    let mut fixture = Fixture::new(FIRST, "single", 1);
    let original = fixture.checksums("m0.etcd");
    let _mount = Mount(fixture.path("m0.etcd"));
    fixture.shell("mv m0.etcd original; mkdir m0.etcd; mount -t tmpfs tmpfs m0.etcd; cp -a original/. m0.etcd");
    for free_kib in [0, 8192, 16384, 16392] {
        fixture.shell(&format!(
            "mount -o remount,size=$(($(du -sk m0.etcd | cut -f1) + {free_kib}))k m0.etcd"
        ));
        let log = fixture.cluster.members[0].start_failing(1);
        assert!(log.contains("needs free space"), "{log}");
        assert_eq!(fixture.checksums("m0.etcd"), original);
    }
    fixture.shell("mount -o remount,size=120m m0.etcd");
    fixture.restart_whole();
}

#[test]
fn discovery_tokens_are_kept() {
    for release in RELEASES {
        let directory = tempfile::tempdir().expect("a directory");
        unpack(release, "--strip-components=1 discovery", directory.path());
        let expected = recorded(&directory.path().join("token.json")).remove(0);
        let key = expected["node"]["key"].as_str().expect("a key");
        let response = Service::start(directory.path()).ask(
            "GET",
            key.trim_start_matches("/_etcd/registry"),
            "",
        );
        assert_eq!(timeless(response.json()), expected);
    }
}

/// Pairs each release with its export and its backup.
fn with_files(releases: &[Release]) -> impl Iterator<Item = (Release, &'static str)> {
    let files = |release: &Release| [(*release, "export.json"), (*release, "backup.snap")];
    releases.iter().flat_map(files)
}

#[test]
fn exports_and_backups_are_imported() {
    // The first release had no backups.
    for (release, file) in with_files(&RELEASES[1..]).chain([(FIRST, "export.json")]) {
        let cluster = Cluster::start(1);
        unpack(release, "--exclude='*.etcd'", cluster.directory());
        succeed(
            &cluster,
            &format!("ctl rm /formed; ctl import {file}; ctl export again.json"),
        );
        let nodes = |name| {
            let export = recorded(&cluster.directory().join(name)).remove(0);
            let nodes = export["nodes"].as_array().expect("a list").iter();
            nodes
                .map(|node| {
                    (
                        node["key"].clone(),
                        node["value"].clone(),
                        node["ttl"].is_null(),
                    )
                })
                .collect::<Vec<_>>()
        };

        // The exports before 0.9.0 replace bytes that are not UTF-8, but the backups keep them.
        let mut expected = nodes("export.json");
        for (key, value, _) in &mut expected {
            let is_binary = key.as_str().is_some_and(|key| key.ends_with("/binary"));
            if is_binary && file != "export.json" {
                *value = json!({"base64": "/wD+"});
            }
        }
        assert_eq!(nodes("again.json"), expected);
    }
}

/// Repeats the recorded v3 calls as root, and checks what the user `web` may do. Ranges at a revision are included only with
/// `has_history`, except for the last one, which is made at the current revision.
pub fn assert_v3_whole(fixture: &Fixture, has_history: bool) {
    fixture.cluster.wait_for(0, Member::is_voter);
    let guest = Keys::at(fixture.cluster.members[0].client);
    let root = guest.log_in("root", "pw");
    let calls = fs::read_to_string(fixture.path("calls.json")).expect("recorded");
    let parse = |line| serde_json::from_str(line).expect("JSON");
    let mut calls: Vec<(String, Value, Value)> = calls.lines().map(parse).collect();
    let last = calls.iter().rposition(|(path, ..)| path == "kv/range");
    let last = last.expect("a range");
    if !has_history {
        calls[last].1["revision"] = 0.into();
        calls.drain(..last);
    }
    for (path, body, mut expected) in calls {
        // Cluster version 3 listed the role `root` without storing it. Later versions list only stored roles.
        if path == "auth/role/list" && fixture.release.2 == 3 {
            let roles = expected["roles"].as_array_mut().expect("a list");
            roles.retain(|role| role != "root");
        }

        let mut response = root.call(&path, &body);
        let fields = response.as_object_mut().expect("an object");
        fields.remove("header");
        if let Some(left) = fields.remove("TTL") {
            assert!(left.as_str().is_some_and(|left| left.len() == 10), "{left}");
        }
        assert_eq!(response, expected, "{path} {body}");
    }
    let range = |key: &str, revision| json!({"key": encode(key), "revision": revision});
    let compacted = root.try_call("kv/range", &range("/a/text", 2));
    assert!(compacted.is_err_and(|error| error.contains("compacted")));
    let web = guest.log_in("web", "pw");
    for (key, is_allowed) in [("/a/text", true), ("/b/text", true), ("/b/x", false)] {
        let read = web.try_call("kv/range", &range(key, 0));
        assert_eq!(read.is_ok(), is_allowed, "{key}: {read:?}");
    }
    assert!(guest.try_call("kv/range", &range("/a/text", 0)).is_err());
}

#[test]
fn v3_keys_leases_users_and_hooks_continue() {
    for release in WITH_V3 {
        let mut fixture = Fixture::new(release, "v3", 1);
        for _ in 0..2 {
            fixture.restart_whole();
            assert_v3_whole(&fixture, true);
        }
        let line = "-u root:pw hook run --all --dir hooks.d --state-dir hooks";
        let arguments: Vec<_> = line.split(' ').collect();
        let client = fixture.cluster.members[0].client;
        let _hooks = Watcher::start(fixture.cluster.directory(), &[client], &arguments);
        wait_for_lines(&fixture.path("v2.log"), &["set /a/unhandled"]);
        let missed = ["set /a/unhandled", "delete /a/handled"];
        wait_for_lines(&fixture.path("v3.log"), &missed);
    }
}

#[test]
fn open_guests_fail_doctor_until_access_control_is_enabled_again() {
    // This release has given `guest` every right.
    let mut fixture = Fixture::new(WITH_V3[7], "v3", 1);
    fixture.restart_whole();
    let member = &fixture.cluster.members[0];
    at(member.client, "set /a/guest 1", 0, "1");
    at(member.client, "doctor", 5, "may write every v2 key");

    at(member.client, "-u root:pw auth disable", 0, "");
    at(member.client, "auth enable", 0, "");
    at(
        member.client,
        "set /a/guest 2",
        4,
        "Insufficient credentials",
    );
    at(member.client, "get /a/guest", 4, "Insufficient credentials");
}

#[test]
fn a_backup_with_v3_keys_is_restored() {
    for release in WITH_V3 {
        let mut fixture = Fixture::new(release, "v3", 1);
        let restore =
            "rm -r m0.etcd; ctl snapshot restore backup.snap --name m0 --data-dir m0.etcd";
        succeed(&fixture.cluster, restore);
        fixture.cluster.members[0].start();
        assert_v3_whole(&fixture, false);
    }
}

#[test]
fn v3_keys_and_leases_are_imported() {
    for (release, file) in with_files(&WITH_V3) {
        let cluster = Cluster::start(1);
        let only_files = "--strip-components=1 v3/export.json v3/backup.snap";
        unpack(release, only_files, cluster.directory());
        let script = format!("ctl import {file}; ctl export again.json");
        succeed(&cluster, &script);
        let content = |name| {
            let export = fs::read(cluster.directory().join(name)).expect("an export");
            let export: Value = serde_json::from_slice(&export).expect("JSON");
            let fields = |list: &str, names: &[&str]| -> Vec<Value> {
                let items = export["v3"][list].as_array().expect("a list").iter();
                let pick = |item: &Value| names.iter().map(|name| item[name].clone()).collect();
                items.map(pick).collect()
            };
            let leases = fields("leases", &["id", "grantedTtl"]);
            (fields("keys", &["key", "value", "lease"]), leases)
        };
        assert_eq!(content("again.json"), content("export.json"), "{file}");
    }
}

#[test]
fn the_log_of_a_release_is_protected_once_it_was_opened() {
    let mut fixture = Fixture::new(WITH_V3[0], "cluster", 4);
    // Without a quorum it appends nothing.
    fixture.cluster.members[0].start();
    crate::healing::wait_for_witness(&fixture.cluster, 0);
}
