//! Directories in both formats, written here record by record.

use std::fs;

use super::*;

const NOW: &str = "2015-01-01T00:00:00Z";

fn number(field: u8, mut value: u64) -> Vec<u8> {
    let mut out = vec![field << 3];
    while value > 0x7f {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
    out
}

fn bytes(field: u8, value: &[u8]) -> Vec<u8> {
    let mut out = number(field, value.len() as u64);
    out[0] |= 2;
    out.extend_from_slice(value);
    out
}

fn read_at(directory: &Path) -> (Dump, Vec<String>) {
    read(directory, NOW.parse().expect("a time")).expect("a data directory")
}

/// Each key with its value and its TTL.
fn keys(dump: &Dump) -> Vec<(&str, Option<&str>, Option<u64>)> {
    let saved = dump.nodes.iter();
    saved
        .map(|saved| {
            (
                saved.key.as_str(),
                saved
                    .value
                    .as_ref()
                    .map(|value| str::from_utf8(&value.0).expect("text")),
                saved.ttl,
            )
        })
        .collect()
}

#[test]
fn a_directory_of_0_4_is_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut log = Vec::new();
    let commands = [
        ("raft:join", "{}"),
        ("etcd:join", r#"{"name":"n1"}"#),
        (
            "etcd:set",
            r#"{"key":"/a","value":"1","expireTime":"0001-01-01T00:00:00Z","dir":false}"#,
        ),
        (
            "etcd:set",
            r#"{"key":"/t","value":"2","expireTime":"2015-01-01T00:01:00Z","dir":false}"#,
        ),
        (
            "etcd:set",
            r#"{"key":"/old","value":"3","expireTime":"2014-01-01T00:00:00Z","dir":false}"#,
        ),
        (
            "etcd:create",
            r#"{"key":"/a","value":"refused","expireTime":"0001-01-01T00:00:00Z"}"#,
        ),
    ];
    for (index, (name, json)) in commands.iter().enumerate() {
        let entry = [
            number(1, index as u64 + 1),
            number(2, 1),
            bytes(3, name.as_bytes()),
            bytes(4, json.as_bytes()),
        ];
        let entry = entry.concat();
        log.extend_from_slice(format!("{:8x}\n", entry.len()).as_bytes());
        log.extend_from_slice(&entry);
    }
    log.extend_from_slice(b"      ff\ncut");
    fs::write(directory.path().join("log"), &log).expect("written");
    let conf = r#"{"commitIndex":1,"peers":[{"name":"n2"}]}"#;
    fs::write(directory.path().join("conf"), conf).expect("written");
    let (dump, notes) = read_at(directory.path());
    assert_eq!(
        keys(&dump),
        [("/a", Some("1"), None), ("/t", Some("2"), Some(60))]
    );
    assert_eq!(dump.etcd_index, 4);
    assert!(
        notes[0].contains("incomplete entry of 12 bytes"),
        "{notes:?}"
    );
    assert!(notes[1].contains("committed"), "{notes:?}");
    assert!(
        notes[2].contains("1 key or directory has expired"),
        "{notes:?}"
    );
    assert_eq!(fs::read(directory.path().join("log")).expect("there"), log);
}

#[test]
fn a_directory_of_2_and_3_is_read() {
    let directory = tempfile::tempdir().expect("a directory");
    let folder = directory.path().join("member/wal");
    fs::create_dir_all(&folder).expect("a directory");
    let put = |key: &str, value: &str| {
        [
            number(1, 7),
            bytes(2, b"PUT"),
            bytes(3, key.as_bytes()),
            bytes(4, value.as_bytes()),
        ]
        .concat()
    };
    let entry = |index: u64, data: &[u8]| {
        [number(1, 0), number(2, 1), number(3, index), bytes(4, data)].concat()
    };
    let records = [
        (4, Vec::new()),
        (1, [number(1, 5), number(2, 0x1f)].concat()),
        (2, entry(1, &put("/1/a", "1"))),
        (2, entry(2, &put("/1/b", "replaced"))),
        // As etcd 3 wraps it, in place of the one before.
        (
            2,
            entry(2, &[number(1, 7), bytes(2, &put("/1/c/d", "2"))].concat()),
        ),
        (3, [number(1, 1), number(3, 2)].concat()),
        (2, entry(3, &put("/0/version", "3.4.0"))),
        (2, entry(4, &put("/1/unconfirmed", "1"))),
        (3, [number(1, 1), number(3, 3)].concat()),
    ];
    let (mut log, mut crc) = (Vec::new(), 0);
    for (kind, data) in records {
        crc = crc32c::crc32c_append(crc, &data);
        let record = [number(1, kind), number(2, u64::from(crc)), bytes(3, &data)].concat();
        let padding = (8 - record.len() % 8) % 8;
        let flag = if padding > 0 {
            (0x80 | padding as u64) << 56
        } else {
            0
        };
        log.extend_from_slice(&(record.len() as u64 | flag).to_le_bytes());
        log.extend_from_slice(&record);
        log.extend(vec![0; padding]);
    }
    let complete = log.len();
    log.extend(vec![0; 64]);
    let path = folder.join("0000000000000000-0000000000000000.wal");
    fs::write(&path, &log).expect("written");
    let (dump, notes) = read_at(directory.path());
    assert_eq!(
        keys(&dump),
        [("/a", Some("1"), None), ("/c/d", Some("2"), None)]
    );
    assert_eq!((dump.etcd_index, notes.len()), (3, 1));
    assert!(notes[0].contains("left out 1 entry at"), "{notes:?}");
    assert_eq!(dump.cluster_id.as_deref(), Some("1f"));
    assert_eq!(dump.server, "etcd 3.4.0");
    log[complete - 12] ^= 1;
    fs::write(&path, &log).expect("written");
    let (dump, notes) = read_at(directory.path());
    assert_eq!(dump.etcd_index, 2);
    assert!(notes[0].contains("damaged"), "{notes:?}");
}

/// Protobuf that is cut, has an endless number, announces 2^63 bytes, has a wrong type, or nests without end.
fn damaged_messages() -> [Vec<u8>; 5] {
    [
        b"\x08\xac".to_vec(),
        vec![0x80; 20],
        b"\x22\xff\xff\xff\xff\xff\xff\xff\xff\x7f".to_vec(),
        bytes(1, b"text"),
        vec![0x7b; 100_000],
    ]
}

#[test]
fn a_damaged_message_is_named_with_its_file() {
    for message in damaged_messages() {
        let old = tempfile::tempdir().expect("a directory");
        let log = [format!("{:8x}\n", message.len()).as_bytes(), &message].concat();
        fs::write(old.path().join("log"), log).expect("written");
        fs::write(old.path().join("conf"), "{}").expect("written");
        let (_, notes) = read_at(old.path());
        assert!(
            notes[0].contains("log: the entry at byte 0 is damaged"),
            "{notes:?}"
        );

        let new = tempfile::tempdir().expect("a directory");
        let write = |name: &str, content: &[u8]| {
            let path = new.path().join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("created");
            fs::write(path, content).expect("written");
        };
        let length = (message.len() as u64).to_le_bytes();
        write("member/wal/0-0.wal", &[&length[..], &message].concat());
        let (_, notes) = read_at(new.path());
        assert!(
            notes[0].contains("0-0.wal: the record at byte 0 is incomplete or damaged"),
            "{notes:?}"
        );
        write("member/snap/1-1.snap", &message);
        let error = read(new.path(), Timestamp::now()).expect_err("its snapshot is damaged");
        assert!(error.contains("1-1.snap: the file is damaged"), "{error}");
    }
}

#[test]
fn another_directory_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let now = NOW.parse().expect("a time");
    let error = read(directory.path(), now).expect_err("it is empty");
    assert!(error.contains("not a data directory"), "{error}");
    assert!(read(&directory.path().join("none"), now).is_err());
}

/// A directory that etcd 3.4.23 has written, without the unused end of its log, and what the server returned.
#[test]
fn a_directory_of_a_real_server_has_the_keys_that_it_returned() {
    let directory = Path::new(oxetcd_testing::REPOSITORY).join("tests/data/old_etcd/3.4");
    let returned = fs::read(directory.join("keys.json")).expect("the keys");
    let returned: serde_json::Value = serde_json::from_slice(&returned).expect("JSON");
    let log_only = tempfile::tempdir().expect("a directory");
    let log = "member/wal/0000000000000000-0000000000000000.wal";
    fs::create_dir_all(log_only.path().join("member/wal")).expect("a directory");
    fs::copy(directory.join(log), log_only.path().join(log)).expect("copied");
    for directory in [directory.as_path(), log_only.path()] {
        let (dump, notes) = read(directory, Timestamp::now()).expect("a data directory");
        let nodes = dump.nodes.iter();
        let nodes: serde_json::Map<_, _> = nodes
            .map(|saved| (saved.key.clone(), serde_json::json!(saved.value)))
            .collect();
        assert_eq!(serde_json::Value::Object(nodes), returned["nodes"]);
        assert_eq!(dump.etcd_index, returned["index"], "{notes:?}");
        assert_eq!(dump.cluster_id.as_deref(), returned["cluster"].as_str());
    }
}
