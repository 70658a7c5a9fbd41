//! The data directory of etcd 2 and 3: snapshots, and a log in segments.
//!
//! A segment `wal/SEQUENCE-INDEX.wal` has for each record its length in eight bytes, with the padding in the highest one,
//! and a protobuf message with type, CRC-32C and data. The CRC continues over all segments. A snapshot
//! `snap/TERM-INDEX.snap` is a message with a CRC-32C and the tree in JSON. Keys of the v2 API are below `/1`.

use std::collections::BTreeMap;
use std::path::Path;

use jiff::Timestamp;
use serde_json::Value as Json;

use super::message::{self, Field, Value, little_endian, take};
use super::tree::{Change, Condition, Tree, Write};
use super::{Found, files, read_file};

/// The types of records.
const METADATA: u64 = 1;
const ENTRY: u64 = 2;
const STATE: u64 = 3;
const CRC: u64 = 4;

/// The types of entries: a request, and a change of the members.
const REQUEST: u64 = 0;

/// The methods of requests.
const METHODS: [&str; 5] = ["DELETE", "POST", "PUT", "QGET", "SYNC"];

/// The key of the cluster's version.
const VERSION_KEY: &str = "/0/version";

/// An entry of the log: its type and its data.
type Entry = (u64, Vec<u8>);

/// The content of all segments.
#[derive(Default)]
struct Log {
    entries: BTreeMap<u64, Entry>,
    /// The last entry that is known to be committed.
    committed: u64,
    cluster_id: Option<String>,
    crc: u32,
}

/// Read the directory with the folders `wal` and `snap`.
///
/// # Errors
///
/// No segment, or none of the snapshots can be read.
pub(super) fn read(directory: &Path) -> Result<Found, String> {
    let mut notes = Vec::new();
    let (mut tree, snapshot_index) = read_snapshots(&directory.join("snap"), &mut notes)?;
    let log = read_log(&directory.join("wal"), &mut notes)?;
    let mut version = tree
        .nodes
        .get(VERSION_KEY)
        .and_then(|node| node.value.clone());
    let (mut last, mut skipped) = (snapshot_index, 0_usize);
    let committed = log.committed.max(snapshot_index);
    let new = log.entries.range(snapshot_index.saturating_add(1)..);
    for (index, (kind, data)) in new.take_while(|(index, _)| **index <= committed) {
        if last.checked_add(1) != Some(*index) {
            notes.push(format!(
                "entry {last} of the log is followed by entry {index}; later changes were not read"
            ));
            break;
        }
        last = *index;
        tree.pads_names = version.as_deref().is_some_and(pads_names);
        if *kind != REQUEST {
            change_members(&mut tree, data);
        } else if let Some(request) = find_request(data) {
            if message::bytes(&request, 3) == VERSION_KEY.as_bytes() {
                version = Some(String::from_utf8_lossy(message::bytes(&request, 4)).into_owned());
            }
            if let Some(change) = to_change(&request) {
                tree.apply(change);
            }
        } else if !data.is_empty() {
            skipped += 1;
        }
    }
    if skipped > 0 {
        notes.push(format!(
            "{skipped} requests of the v3 API in the log were skipped: only keys of the v2 API are exported; {}",
            super::V3_ADVICE
        ));
    }
    let unconfirmed = log.entries.range(committed.saturating_add(1)..).count();
    if unconfirmed > 0 {
        notes.push(format!(
            "the last {unconfirmed} entries of the log were left out: this member did not know that they are committed"
        ));
    }
    Ok(Found {
        tree,
        prefix: "/1",
        server: format!("etcd {}", version.as_deref().unwrap_or("2.0")),
        cluster_id: log.cluster_id,
        notes,
    })
}

/// Whether a server of this version pads in-order names.
fn pads_names(version: &str) -> bool {
    let mut numbers = version
        .split('.')
        .map(|part| part.parse::<u32>().unwrap_or(0));
    (numbers.next(), numbers.next()) >= (Some(2), Some(2))
}

/// The tree of the newest valid snapshot, and the index of its last entry; empty if there is no snapshot.
fn read_snapshots(directory: &Path, notes: &mut Vec<String>) -> Result<(Tree, u64), String> {
    let paths = files(directory, "snap")?;
    for path in paths.iter().rev() {
        match read_file(path).and_then(|bytes| parse_snapshot(&bytes)) {
            Ok(found) => return Ok(found),
            Err(error) => notes.push(format!("{}: {error}", path.display())),
        }
    }
    if paths.is_empty() {
        Ok((Tree::default(), 0))
    } else {
        Err(format!("no snapshot can be read: {}", notes.join("; ")))
    }
}

fn parse_snapshot(file: &[u8]) -> Result<(Tree, u64), String> {
    const DAMAGED: &str = "the file is damaged";
    let outer = message::fields(file).ok_or(DAMAGED)?;
    let content = message::bytes(&outer, 2);
    if u64::from(crc32c::crc32c(content)) != message::number(&outer, 1) {
        return Err(String::from("the checksum does not match"));
    }
    let snapshot = message::fields(content).ok_or(DAMAGED)?;
    let metadata = message::fields(message::bytes(&snapshot, 2)).ok_or(DAMAGED)?;
    let tree = Tree::from_snapshot(message::bytes(&snapshot, 1))?;
    Ok((tree, message::number(&metadata, 2)))
}

fn read_log(directory: &Path, notes: &mut Vec<String>) -> Result<Log, String> {
    let paths = files(directory, "wal")?;
    if paths.is_empty() {
        return Err(format!("{}: no segment of a log", directory.display()));
    }
    let mut log = Log::default();
    for (position, path) in paths.iter().enumerate() {
        let segment = read_file(path)?;
        let mut rest = segment.as_slice();
        // Space that is allocated and not used is zero.
        while rest.get(..8).is_some_and(|head| head != [0; 8]) {
            let at = segment.len() - rest.len();
            if log
                .read_record(&mut rest, at == 0 && position == 0)
                .is_none()
            {
                notes.push(format!(
                    "{}: the record at byte {at} is incomplete or damaged; later changes were not read",
                    path.display()
                ));
                return Ok(log);
            }
        }
    }
    Ok(log)
}

impl Log {
    /// Read the next record; none if it is damaged. The first one of the first segment sets the checksum.
    fn read_record(&mut self, rest: &mut &[u8], is_first: bool) -> Option<()> {
        let head = little_endian(take(rest, 8)?);
        let padding = if head >> 63 == 1 { (head >> 56) & 7 } else { 0 };
        let length = usize::try_from(head & (u64::MAX >> 8)).ok()?;
        let record = message::fields(take(rest, length)?)?;
        take(rest, usize::try_from(padding).ok()?)?;
        let data = message::bytes(&record, 3);
        let sum = u32::try_from(message::number(&record, 2)).ok()?;
        let kind = message::number(&record, 1);
        if kind == CRC {
            // Older segments may have been removed.
            let follows = is_first || self.crc == sum;
            self.crc = sum;
            return follows.then_some(());
        }
        self.crc = crc32c::crc32c_append(self.crc, data);
        if self.crc != sum {
            return None;
        }
        let fields = message::fields(data);
        match kind {
            METADATA => {
                let id = message::number(&fields?, 2);
                self.cluster_id = (id != 0).then(|| format!("{id:x}"));
            }
            ENTRY => {
                let fields = fields?;
                let index = message::number(&fields, 3);
                // An entry replaces those from its index on.
                drop(self.entries.split_off(&index));
                let entry = (
                    message::number(&fields, 1),
                    message::bytes(&fields, 4).to_vec(),
                );
                self.entries.insert(index, entry);
            }
            STATE => self.committed = message::number(&fields?, 3),
            _ => {}
        }
        Some(())
    }
}

/// The request of the v2 API in an entry: in etcd 2 the whole entry, in etcd 3 its second field.
fn find_request(data: &[u8]) -> Option<Vec<Field<'_>>> {
    let is_request = |fields: &Vec<Field<'_>>| {
        let method = message::bytes(fields, 2);
        METHODS.iter().any(|known| known.as_bytes() == method)
    };
    let outer = message::fields(data)?;
    if is_request(&outer) {
        return Some(outer);
    }
    message::fields(message::bytes(&outer, 2)).filter(is_request)
}

/// The change that a request makes; none if it only reads.
fn to_change(request: &[Field<'_>]) -> Option<Change> {
    let number = |field| message::number(request, field);
    let text = |field| Value::Bytes(message::bytes(request, field)).text();
    let time = |field| {
        let nanoseconds = number(field).cast_signed();
        Timestamp::from_nanosecond(nanoseconds.into()).ok()
    };
    let condition = Condition {
        value: text(6),
        index: number(7),
    };
    let write = Write {
        key: text(3),
        value: text(4),
        directory: number(5) != 0,
        expires: time(9).filter(|_| number(9) != 0),
        keeps_value: number(17) != 0,
    };
    let compares = condition.index > 0 || !condition.value.is_empty();
    let must_exist = request.iter().find(|(field, _)| *field == 8);
    let must_exist = must_exist.map(|(_, value)| value.number() != 0);
    Some(match text(2).as_str() {
        "POST" => Change::CreateInOrder(write),
        "PUT" => match must_exist {
            Some(false) => Change::Create(write),
            Some(true) | None if compares => Change::CompareAndSwap(write, condition),
            Some(true) => Change::Update(write),
            None => Change::Set(write),
        },
        "DELETE" if compares => Change::CompareAndDelete(write.key, condition),
        "DELETE" => Change::Delete {
            key: write.key,
            directory: write.directory,
            recursive: number(12) != 0,
        },
        "SYNC" => Change::Expire(time(15)?),
        _ => return None,
    })
}

/// Changes of the members write keys below `/0`, which are not exported, but take an index each.
fn change_members(tree: &mut Tree, data: &[u8]) {
    const REMOVE: u64 = 1;
    const UPDATE: u64 = 2;
    let Some(change) = message::fields(data) else {
        return;
    };
    let member = format!("{:x}", message::number(&change, 3));
    let kind = message::number(&change, 2);
    let own = |key: String| Write {
        key,
        ..Write::default()
    };
    let attributes = format!("/0/members/{member}/raftAttributes");
    if kind == REMOVE {
        tree.apply(Change::Delete {
            key: format!("/0/members/{member}"),
            directory: true,
            recursive: true,
        });
        tree.apply(Change::Create(own(format!("/0/removed_members/{member}"))));
    } else if kind == UPDATE {
        tree.apply(Change::Update(own(attributes)));
    } else {
        // A learner that becomes a voter is added again, which is an update.
        let context =
            serde_json::from_slice::<Json>(message::bytes(&change, 4)).unwrap_or_default();
        let is_promotion = context["isPromote"] == true;
        let write = own(attributes);
        tree.apply(if is_promotion {
            Change::Update(write)
        } else {
            Change::Create(write)
        });
    }
}
