//! The data directory of etcd 2 and 3: snapshots, and a log in segments.
//!
//! A segment `wal/SEQUENCE-INDEX.wal` has for each record its length in eight bytes, with the padding in the highest one,
//! and a protobuf message with type, CRC-32C and data. The CRC continues over all segments. A snapshot
//! `snap/TERM-INDEX.snap` is a message with a CRC-32C and the tree in JSON. Keys of the v2 API are below `/1`.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use jiff::Timestamp;
use prost::Message as _;
use serde_json::Value as Json;

use super::message::{
    ConfChange, Entry, HardState, InternalRequest, Metadata, Record, Request, Snapshot,
    SnapshotFile,
};
use super::tree::{Change, Condition, Tree, Write};
use super::{Found, files, read_file};
use crate::plural::counted;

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
    for (index, Entry { kind, data, .. }) in new.take_while(|(index, _)| **index <= committed) {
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
            if request.path == VERSION_KEY.as_bytes() {
                version = Some(String::from_utf8_lossy(&request.value).into_owned());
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
            "skipped {} of the v3 API in the log: only keys of the v2 API are exported; {}",
            counted(skipped, "request", "requests"),
            super::V3_ADVICE
        ));
    }
    let unconfirmed = log.entries.range(committed.saturating_add(1)..).count();
    if unconfirmed > 0 {
        notes.push(format!(
            "left out {} at the end of the log: this member has no record of a commit",
            counted(unconfirmed, "entry", "entries")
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
        match read_file(path).and_then(|bytes| parse_snapshot(bytes.into())) {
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

fn parse_snapshot(file: Bytes) -> Result<(Tree, u64), String> {
    const DAMAGED: &str = "the file is damaged";
    let file = SnapshotFile::decode(file).map_err(|_| DAMAGED)?;
    if u64::from(crc32c::crc32c(&file.data)) != file.crc {
        return Err(String::from("the checksum does not match"));
    }
    let Snapshot { data, metadata } = Snapshot::decode(file.data).map_err(|_| DAMAGED)?;
    Ok((
        Tree::from_snapshot(&data)?,
        metadata.unwrap_or_default().index,
    ))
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
        let head = u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?);
        let padding = if head >> 63 == 1 { (head >> 56) & 7 } else { 0 };
        let length = usize::try_from(head & (u64::MAX >> 8)).ok()?;
        let Record { kind, crc, data } = Record::decode(rest.split_off(..length)?).ok()?;
        rest.split_off(..usize::try_from(padding).ok()?)?;
        let (sum, data) = (u32::try_from(crc).ok()?, data.as_slice());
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
        match kind {
            METADATA => {
                let id = Metadata::decode(data).ok()?.cluster_id;
                self.cluster_id = (id != 0).then(|| format!("{id:x}"));
            }
            ENTRY => {
                let entry = Entry::decode(data).ok()?;
                // An entry replaces those from its index on.
                drop(self.entries.split_off(&entry.index));
                self.entries.insert(entry.index, entry);
            }
            STATE => self.committed = HardState::decode(data).ok()?.commit,
            _ => {}
        }
        Some(())
    }
}

/// Returns the request of the v2 API in an entry: in etcd 2 the whole entry, in etcd 3 a field of it.
fn find_request(data: &[u8]) -> Option<Request> {
    let is_known = |request: &Request| {
        METHODS
            .iter()
            .any(|known| known.as_bytes() == request.method)
    };
    let whole = Request::decode(data).ok().filter(is_known);
    whole.or_else(|| InternalRequest::decode(data).ok()?.v2.filter(is_known))
}

/// Returns the change that a request makes; none if it only reads.
fn to_change(request: &Request) -> Option<Change> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let time = |nanoseconds: i64| Timestamp::from_nanosecond(nanoseconds.into()).ok();
    let condition = Condition {
        value: text(&request.prev_value),
        index: request.prev_index,
    };
    let write = Write {
        key: text(&request.path),
        value: text(&request.value),
        directory: request.dir,
        expires: time(request.expiration).filter(|_| request.expiration != 0),
        keeps_value: request.refresh,
    };
    let compares = condition.index > 0 || !condition.value.is_empty();
    Some(match text(&request.method).as_str() {
        "POST" => Change::CreateInOrder(write),
        "PUT" => match request.prev_exist {
            Some(false) => Change::Create(write),
            Some(true) | None if compares => Change::CompareAndSwap(write, condition),
            Some(true) => Change::Update(write),
            None => Change::Set(write),
        },
        "DELETE" if compares => Change::CompareAndDelete(write.key, condition),
        "DELETE" => Change::Delete {
            key: write.key,
            directory: write.directory,
            recursive: request.recursive,
        },
        "SYNC" => Change::Expire(time(request.time)?),
        _ => return None,
    })
}

/// Changes of the members write keys below `/0`, which are not exported, but take an index each.
fn change_members(tree: &mut Tree, data: &[u8]) {
    const REMOVE: u64 = 1;
    const UPDATE: u64 = 2;
    let Ok(ConfChange {
        kind,
        node_id,
        context,
    }) = ConfChange::decode(data)
    else {
        return;
    };
    let member = format!("{node_id:x}");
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
        let context = serde_json::from_slice::<Json>(&context).unwrap_or_default();
        let is_promotion = context["isPromote"] == true;
        let write = own(attributes);
        tree.apply(if is_promotion {
            Change::Update(write)
        } else {
            Change::Create(write)
        });
    }
}
