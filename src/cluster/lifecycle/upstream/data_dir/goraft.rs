//! The data directory of etcd 0.4: snapshots in JSON, and one log of commands.
//!
//! `snapshot/TERM_INDEX.ss` is a CRC-32 in eight hex digits, a newline, and JSON with the tree in base64. `log` has for
//! each entry its length in eight hex digits, a newline, and a protobuf message with the command in JSON.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Crc;
use jiff::Timestamp;
use prost::Message;
use serde::Deserialize;

use oxetcd_base::util::plural::counted;

use super::Found;
use crate::upstream::etcd_data::files::{list_files, read_file};
use crate::upstream::etcd_data::tree::{Change, Condition, Tree, Write, expiry};

/// The length of the line before an entry.
const HEAD_BYTES: usize = 9;

/// An entry of the log (`LogEntry` of goraft).
#[derive(Message)]
struct GoraftEntry {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(bytes = "vec", tag = "3")]
    command_name: Vec<u8>,
    /// JSON.
    #[prost(bytes = "vec", tag = "4")]
    command: Vec<u8>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Snapshot {
    last_index: u64,
    /// The tree in base64.
    state: String,
}

/// A command, with the fields of all kinds.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Command {
    key: String,
    value: String,
    expire_time: Option<Timestamp>,
    dir: bool,
    unique: bool,
    prev_value: String,
    prev_index: u64,
    recursive: bool,
    time: Option<Timestamp>,
    /// The name of a member.
    name: String,
}

/// Read a directory.
///
/// # Errors
///
/// The log or every snapshot cannot be read.
pub(super) fn read(directory: &Path) -> Result<Found, String> {
    let mut notes = Vec::new();
    let (mut tree, snapshot_index) = read_snapshots(&directory.join("snapshot"), &mut notes)?;
    let path = directory.join("log");
    let log = read_file(&path)?;
    let mut rest = log.as_slice();
    let (mut last, mut unknown) = (snapshot_index, 0_usize);
    while !rest.is_empty() {
        let at = log.len() - rest.len();
        let Some(entry) = take_entry(&mut rest) else {
            notes.push(format!(
                "{}: the log ends with an incomplete entry of {}",
                path.display(),
                counted(log.len() - at, "byte", "bytes")
            ));
            break;
        };
        let Ok(entry) = GoraftEntry::decode(entry) else {
            notes.push(format!(
                "{}: the entry at byte {at} is damaged; later changes were not read",
                path.display()
            ));
            break;
        };
        let index = entry.index;
        if index <= snapshot_index {
            continue;
        }
        if last.checked_add(1) != Some(index) {
            notes.push(format!(
                "{}: entry {last} is followed by entry {index}; later changes were not read",
                path.display()
            ));
            break;
        }
        last = index;
        let name = String::from_utf8_lossy(&entry.command_name);
        match parse_command(&name, &entry.command) {
            Some(changes) => changes.into_iter().for_each(|change| tree.apply(change)),
            None => unknown += 1,
        }
    }
    if unknown > 0 {
        notes.push(format!(
            "{}: skipped {}",
            path.display(),
            counted(unknown, "unknown command", "unknown commands")
        ));
    }
    if has_peers(directory) {
        notes.push(String::from(
            "etcd 0.4 does not record which changes are committed: the last ones may be unknown to other members",
        ));
    }
    Ok(Found {
        tree,
        prefix: "",
        server: String::from("etcd 0.4"),
        cluster_id: None,
        notes,
    })
}

/// Whether the cluster had other members, by the file `conf`.
fn has_peers(directory: &Path) -> bool {
    let conf = read_file(&directory.join("conf")).unwrap_or_default();
    let conf: serde_json::Value = serde_json::from_slice(&conf).unwrap_or_default();
    conf["peers"]
        .as_array()
        .is_some_and(|peers| !peers.is_empty())
}

/// The tree of the newest valid snapshot, and the index of its last entry; empty if there is no snapshot.
fn read_snapshots(directory: &Path, notes: &mut Vec<String>) -> Result<(Tree, u64), String> {
    let mut snapshots = Vec::new();
    for path in list_files(directory, "ss")? {
        match read_file(&path)
            .map_err(String::from)
            .and_then(|bytes| parse_snapshot(&bytes))
        {
            Ok(snapshot) => snapshots.push((snapshot.last_index, path, snapshot)),
            Err(error) => notes.push(format!("{}: {error}", path.display())),
        }
    }
    snapshots.sort_by_key(|(index, ..)| *index);
    let has_none = snapshots.is_empty();
    while let Some((index, path, snapshot)) = snapshots.pop() {
        let json = STANDARD
            .decode(&snapshot.state)
            .map_err(|error| error.to_string());
        match json.and_then(|json| Tree::from_snapshot(&json).map_err(|error| error.to_string())) {
            Ok(tree) => return Ok((tree, index)),
            Err(error) => notes.push(format!("{}: {error}", path.display())),
        }
    }
    if has_none && notes.is_empty() {
        Ok((Tree::default(), 0))
    } else {
        Err(format!("no snapshot can be read: {}", notes.join("; ")))
    }
}

fn parse_snapshot(file: &[u8]) -> Result<Snapshot, String> {
    let (head, json) = file.split_at_checked(HEAD_BYTES).ok_or("too short")?;
    let sum = std::str::from_utf8(head).ok();
    let sum = sum.and_then(|text| u32::from_str_radix(text.trim_end(), 16).ok());
    let mut crc = Crc::new();
    crc.update(json);
    if sum != Some(crc.sum()) {
        return Err(String::from("the checksum does not match"));
    }
    serde_json::from_slice(json).map_err(|error| error.to_string())
}

/// The bytes of the next entry; none if it is incomplete.
fn take_entry<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let head = std::str::from_utf8(rest.split_off(..HEAD_BYTES)?).ok()?;
    let length = usize::from_str_radix(head.trim(), 16).ok()?;
    rest.split_off(..length)
}

/// The changes of a command; none if it is not known.
fn parse_command(name: &str, json: &[u8]) -> Option<Vec<Change>> {
    // A quorum read is in the log as well.
    if name.starts_with("raft:") || name == "etcd:get" {
        return Some(Vec::new());
    }
    let command: Command = serde_json::from_slice(json).ok()?;
    let write = Write {
        key: command.key.clone(),
        value: command.value,
        directory: command.dir,
        expires: command.expire_time.and_then(expiry),
        keeps_value: false,
    };
    let condition = Condition {
        value: command.prev_value,
        index: command.prev_index,
    };
    // Keys of the cluster are not exported, but each of these commands takes an index.
    let own = |key: String| Write {
        key,
        ..Write::default()
    };
    let member = format!("/_etcd/machines/{}", command.name);
    let change = match name {
        "etcd:set" => Change::Set(write),
        "etcd:create" if command.unique => Change::CreateInOrder(write),
        "etcd:create" => Change::Create(write),
        "etcd:update" => Change::Update(write),
        "etcd:compareAndSwap" => Change::CompareAndSwap(write, condition),
        "etcd:compareAndDelete" => Change::CompareAndDelete(command.key, condition),
        "etcd:delete" => Change::Delete {
            key: command.key,
            directory: command.dir,
            recursive: command.recursive,
        },
        "etcd:sync" => Change::Expire(command.time?),
        "etcd:join" => Change::Create(own(member)),
        "etcd:remove" => Change::Delete {
            key: member,
            directory: false,
            recursive: false,
        },
        "etcd:setClusterConfig" => Change::Set(own(String::from("/_etcd/config"))),
        _ => return None,
    };
    Some(vec![change])
}
