//! Backups: saved while clients write, checked, and restored.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};

use oxetcd_testing::process::isolated;

use crate::cluster::{Cluster, Member};
use crate::wait::eventually;

const WRITERS: usize = 64;

fn etcdctl(member: Option<&Member>, arguments: &[&str]) -> Output {
    let mut command = isolated(env!("CARGO_BIN_EXE_etcdctl"));
    if let Some(member) = member {
        command.arg(format!("--peers={}", member.client));
    }
    command.args(arguments).output().expect("etcdctl")
}

fn text(output: &Output) -> String {
    let both = [output.stdout.clone(), output.stderr.clone()].concat();
    String::from_utf8_lossy(&both).into_owned()
}

/// Write numbers to a key until `stop`; returns the index of each write.
fn write(member: &Member, key: &str, stop: &AtomicBool) -> Vec<u64> {
    let mut indices = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let value = format!("value={}", indices.len());
        let answer = member
            .put(&format!("/v2/keys/{key}"), &value)
            .expect("an answer");
        assert!(answer.status < 300, "{answer:?}");
        let index = answer.json()["node"]["modifiedIndex"].as_u64();
        indices.push(index.expect("an index"));
    }
    indices
}

/// The keys of the writers, with their values and indices.
fn keys(member: &Member) -> BTreeMap<String, (usize, u64)> {
    let answer = member.get("/v2/keys/w").expect("an answer").json();
    let nodes = answer["node"]["nodes"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    let node = |node: &serde_json::Value| {
        let value = node["value"].as_str()?.parse().ok()?;
        let index = node["modifiedIndex"].as_u64()?;
        Some((node["key"].as_str()?.to_owned(), (value, index)))
    };
    nodes.iter().filter_map(node).collect()
}

#[test]
fn a_backup_under_load_is_restored_at_exactly_one_index() {
    let cluster = Cluster::start(3);
    let backup = cluster.directory().join("backup.snap");
    let path = backup.to_str().expect("text");
    let stop = AtomicBool::new(false);
    let written: Vec<Vec<u64>> = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|number| {
                let member = &cluster.members[number % 3];
                let (key, stop) = (format!("w/{number}"), &stop);
                scope.spawn(move || write(member, &key, stop))
            })
            .collect();
        let have_begun = eventually(|| keys(&cluster.members[1]).len() == WRITERS);
        let saved = etcdctl(Some(&cluster.members[1]), &["snapshot", "save", path]);
        let at_the_end = keys(&cluster.members[1]);
        let have_continued = eventually(|| keys(&cluster.members[1]) != at_the_end);
        stop.store(true, Ordering::Relaxed);
        assert!(have_begun && have_continued, "the writers are stalled");
        assert!(saved.status.success(), "{}", text(&saved));
        let joined = writers.into_iter().map(|writer| writer.join());
        joined.map(|written| written.expect("no panic")).collect()
    });
    let status = etcdctl(None, &["-o", "json", "snapshot", "status", path]);
    let status: serde_json::Value = serde_json::from_slice(&status.stdout).expect("JSON");
    let index = status["etcdIndex"].as_u64().expect("an index");

    let mut restored = Cluster::prepare(3, &[]);
    let directory = restored.directory().join("m0.etcd");
    restore(&backup, &directory);
    restored.members[0].start();
    restored.wait_for(0, |member| member.has("/w"));
    let expected = written.iter().enumerate().filter_map(|(number, indices)| {
        let last = indices.iter().rposition(|at| *at <= index)?;
        Some((format!("/w/{number}"), (last, indices[last])))
    });
    let expected: BTreeMap<_, _> = expected.collect();
    assert_eq!(expected.len(), WRITERS, "the backup was too early");
    assert_eq!(keys(&restored.members[0]), expected);

    // Two more join the new cluster, and the old members are not part of it.
    restored.wait_for(0, |member| {
        let members = member.get("/v2/machines").expect("an answer").body;
        members == format!("http://{}", member.client)
    });
    restored.members[1].start();
    restored.members[2].start();
    restored.wait_until_formed();
    for member in &restored.members[1..] {
        assert_eq!(keys(member), expected);
    }
}

fn restore(backup: &Path, directory: &Path) {
    let (backup, directory) = (backup.to_str(), directory.to_str());
    let arguments = [
        "snapshot",
        "restore",
        backup.expect("text"),
        "--name=m0",
        "--data-dir",
        directory.expect("text"),
    ];
    let restored = etcdctl(None, &arguments);
    assert!(restored.status.success(), "{}", text(&restored));
    let again = etcdctl(None, &arguments);
    assert_eq!(again.status.code(), Some(1));
    assert!(
        text(&again).contains("holds the data of a member"),
        "{}",
        text(&again)
    );
}

#[test]
fn a_damaged_backup_is_refused_and_old_ones_are_removed() {
    let cluster = Cluster::start(1);
    let folder = cluster.directory().join("backups");
    std::fs::create_dir(&folder).expect("created");
    std::fs::write(folder.join("etcd-20000101T000000Z.snap"), "old").expect("written");
    let path = folder.to_str().expect("text");
    let saved = etcdctl(
        Some(&cluster.members[0]),
        &["snapshot", "save", "--keep", "1", path],
    );
    assert!(saved.status.success(), "{}", text(&saved));
    let files: Vec<_> = std::fs::read_dir(&folder)
        .expect("a folder")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    let [file] = files.as_slice() else {
        panic!("{files:?}");
    };
    let mut bytes = std::fs::read(file).expect("a backup");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(file, bytes).expect("written");
    let status = etcdctl(None, &["snapshot", "status", file.to_str().expect("text")]);
    assert_eq!(status.status.code(), Some(1));
    assert!(text(&status).contains("is damaged"), "{}", text(&status));
}

#[test]
fn a_part_of_a_backup_is_imported_into_a_running_cluster() {
    let cluster = Cluster::start(1);
    let member = &cluster.members[0];
    let put = |key: &str, form: &str| {
        let response = member.put(&format!("/v2/keys{key}"), form);
        assert!(response.expect("it serves").status < 300, "{key}");
    };
    put("/a/_hidden/b", "value=1");
    put("/a/leased", "value=2&ttl=600");
    put("/a/empty", "dir=true");
    put("/other", "value=before");
    let backup = cluster.directory().join("backup.snap");
    let path = backup.to_str().expect("text");
    let saved = etcdctl(Some(member), &["snapshot", "save", path]);
    assert!(saved.status.success(), "{}", text(&saved));
    let removed = etcdctl(Some(member), &["rm", "--recursive", "/a"]);
    assert!(removed.status.success(), "{}", text(&removed));
    put("/other", "value=after");

    let imported = etcdctl(Some(member), &["import", "--prefix", "/a", path]);
    assert!(imported.status.success(), "{}", text(&imported));
    assert!(
        text(&imported).contains("imported 3 of 3"),
        "{}",
        text(&imported)
    );
    let node = |key: &str| {
        let answer = member.get(&format!("/v2/keys{key}")).expect("an answer");
        answer.json()["node"].clone()
    };
    assert_eq!(node("/a/_hidden/b")["value"], "1");
    let ttl = node("/a/leased")["ttl"].as_i64().expect("a TTL");
    assert!((500..=600).contains(&ttl), "{ttl}");
    assert_eq!(node("/a/empty")["dir"], true);
    assert_eq!(node("/other")["value"], "after");

    let mut bytes = std::fs::read(&backup).expect("a backup");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&backup, bytes).expect("written");
    let refused = etcdctl(Some(member), &["import", path]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused).contains("is damaged"), "{}", text(&refused));
}

/// Starts a server that responds to each request with this file.
fn serve_backup(file: Vec<u8>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.find(String::is_empty);
            let length = file.len();
            let head =
                format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
            let _ = stream.write_all(&[head.as_bytes(), &file].concat());
        }
    });
    address
}

#[test]
fn a_backup_of_a_later_release_is_kept_if_its_checksum_is_right() {
    let cluster = Cluster::start(1);
    let backup = cluster.directory().join("backup.snap");
    let path = backup.to_str().expect("text");
    etcdctl(Some(&cluster.members[0]), &["snapshot", "save", path]);
    let read = || std::fs::read(&backup).expect("a backup");
    let save = |file: &[u8]| {
        let peers = format!("--peers={}", serve_backup(file.to_vec()));
        etcdctl(None, &["--no-sync", &peers, "snapshot", "save", path])
    };
    let original = read();
    // The file and the image each have a version after their magic.
    for magic in [b"oxetcd.s", b"oxestore"] {
        let (before, mut later) = (read(), original.clone());
        let at = later.windows(8).position(|bytes| bytes == magic);
        later[at.expect("the magic") + 8] = 99;
        let refused = save(&later);
        assert!(
            !refused.status.success() && text(&refused).contains("checksum is wrong"),
            "{refused:?}"
        );
        assert_eq!(read(), before);

        let (content, sum) = later.split_last_chunk_mut().expect("a checksum");
        *sum = crc32c::crc32c(content).to_le_bytes();
        let saved = save(&later);
        assert!(
            saved.status.success() && text(&saved).contains("later release"),
            "{saved:?}"
        );
        assert_eq!(read(), later);
        let status = etcdctl(None, &["snapshot", "status", path]);
        assert!(
            !status.status.success() && text(&status).contains("format 99"),
            "{status:?}"
        );
    }
}
