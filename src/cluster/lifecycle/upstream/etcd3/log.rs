//! The Raft log of etcd 2 and 3, and its snapshots of the v2 store.
//!
//! A segment `wal/SEQUENCE-INDEX.wal` has for each record its length in eight bytes, with the padding in the highest one,
//! and a protobuf message with type, CRC-32C and data. The CRC continues over all segments. A snapshot
//! `snap/TERM-INDEX.snap` is a message with a CRC-32C, its position, and the v2 store in JSON.
//!
//! Only the places of the entries are kept in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufReader, Read, Seek, SeekFrom};

use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};

/// The types of records.
const METADATA: u64 = 1;
const ENTRY: u64 = 2;
const STATE: u64 = 3;
const CRC: u64 = 4;
const SNAPSHOT: u64 = 5;

/// The size of the length before a record.
const HEAD_BYTES: u64 = 8;

/// The unit in which a disk writes.
const SECTOR_BYTES: u64 = 512;

/// The place of an entry in Raft's order: a log with a higher last position is the newer one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub(crate) term: u64,
    pub index: u64,
}

/// The segments of a log, after all their checksums were verified.
pub struct Log<R> {
    segments: Vec<BufReader<R>>,
    /// By index.
    places: BTreeMap<u64, Place>,
    pub(crate) identity: Identity,
    /// The last index that is known to be committed.
    pub(crate) committed: u64,
    /// The snapshots that the log records.
    pub(crate) snapshots: BTreeSet<Position>,
    /// The checksum of all records.
    pub(crate) crc: u32,
    /// The record at which reading stopped early.
    pub(crate) flaw: Option<Flaw>,
}

/// A record that cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Flaw {
    /// The number of its segment, from 0.
    pub(crate) segment: usize,
    pub(crate) offset: u64,
    /// Whether a crash during the last write explains it. etcd drops such a record.
    pub(crate) is_torn: bool,
}

#[derive(Clone, Copy)]
struct Place {
    term: u64,
    segment: usize,
    offset: u64,
    length: u64,
}

/// The owner of a log (`etcdserverpb.Metadata`).
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Identity {
    #[prost(uint64, tag = "1")]
    pub(crate) member: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) cluster: u64,
}

/// An entry (`raftpb.Entry`).
#[derive(Message)]
pub struct Entry {
    /// 0 for a request, 1 for a change of the members.
    #[prost(uint64, tag = "1")]
    pub kind: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub data: Bytes,
}

/// A record of a segment (`walpb.Record`).
#[derive(Message)]
struct SegmentRecord {
    #[prost(uint64, tag = "1")]
    kind: u64,
    #[prost(uint64, tag = "2")]
    crc: u64,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// The persistent state of Raft (`raftpb.HardState`).
#[derive(Message)]
struct HardState {
    #[prost(uint64, tag = "3")]
    commit: u64,
}

/// The record of a snapshot (`walpb.Snapshot`).
#[derive(Message)]
struct SnapshotRecord {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
}

/// A snapshot file (`snappb.Snapshot`).
#[derive(Message)]
struct SnapshotFile {
    #[prost(uint64, tag = "1")]
    crc: u64,
    #[prost(bytes = "bytes", tag = "2")]
    data: Bytes,
}

/// The content of a snapshot file (`raftpb.Snapshot`).
#[derive(Message)]
struct Snapshot {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
    #[prost(message, optional, tag = "2")]
    metadata: Option<SnapshotMetadata>,
}

/// The position of a snapshot (`raftpb.SnapshotMetadata`).
#[derive(Message)]
struct SnapshotMetadata {
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

impl<R: Read + Seek> Log<R> {
    /// Reads consecutive segments up to their end, or to the first flaw.
    ///
    /// # Errors
    ///
    /// A segment cannot be read.
    pub fn open(segments: impl IntoIterator<Item = R>) -> io::Result<Self> {
        let mut log = Self {
            segments: segments.into_iter().map(BufReader::new).collect(),
            places: BTreeMap::new(),
            identity: Identity::default(),
            committed: 0,
            snapshots: BTreeSet::new(),
            crc: 0,
            flaw: None,
        };
        for segment in 0..log.segments.len() {
            log.flaw = log.scan(segment)?;
            if log.flaw.is_some() {
                break;
            }
        }
        Ok(log)
    }

    /// Returns the positions of the entries after a snapshot. Indexes may be missing between them.
    pub fn positions_after(&self, snapshot: Position) -> Vec<Position> {
        let later = self.places.range(snapshot.index.saturating_add(1)..);
        let later = later.map(|(&index, &Place { term, .. })| Position { term, index });
        // A leader's snapshot supersedes the uncommitted entries of earlier terms.
        later.filter(|entry| entry.term >= snapshot.term).collect()
    }

    /// Reads an entry again.
    ///
    /// # Errors
    ///
    /// The log has no such entry, or its segment cannot be read.
    pub fn read_entry(&mut self, index: u64) -> io::Result<Entry> {
        let place = *self.places.get(&index).ok_or(io::ErrorKind::NotFound)?;
        let segment = &mut self.segments[place.segment];
        let distance = place.offset.wrapping_sub(segment.stream_position()?);
        segment.seek_relative(distance.cast_signed())?;
        let record = SegmentRecord::decode(read_exactly(segment, place.length)?)?;
        Ok(Entry::decode(record.data)?)
    }

    fn scan(&mut self, segment: usize) -> io::Result<Option<Flaw>> {
        let is_last = segment + 1 == self.segments.len();
        let size = self.segments[segment].seek(SeekFrom::End(0))?;
        self.segments[segment].rewind()?;
        let mut offset = 0;
        while size - offset >= HEAD_BYTES {
            let mut head = [0; 8];
            self.segments[segment].read_exact(&mut head)?;
            let head = u64::from_le_bytes(head);
            // Space that is allocated and not used is zero.
            if head == 0 {
                break;
            }
            let padding = if head >> 63 == 1 { (head >> 56) & 7 } else { 0 };
            let (start, length) = (offset + HEAD_BYTES, head & (u64::MAX >> 8));
            let flaw = |is_incomplete: bool| Flaw {
                segment,
                offset,
                is_torn: is_last && is_incomplete,
            };
            if length + padding > size - start {
                return Ok(Some(flaw(true)));
            }
            let padded = read_exactly(&mut self.segments[segment], length + padding)?;
            let place = Place {
                term: 0,
                segment,
                offset: start,
                length,
            };
            if self.add_record(&padded, place).is_none() {
                return Ok(Some(flaw(has_unwritten_sector(&padded, start))));
            }
            offset = start + length + padding;
        }
        Ok(None)
    }

    /// Adds a record; none if it is damaged.
    fn add_record(&mut self, padded: &Bytes, place: Place) -> Option<()> {
        let record = padded.slice(..usize::try_from(place.length).ok()?);
        let SegmentRecord { kind, crc, data } = SegmentRecord::decode(record).ok()?;
        let expected = match kind {
            // Older segments may have been removed.
            CRC if (place.segment, place.offset) == (0, HEAD_BYTES) => u32::try_from(crc).ok()?,
            CRC => self.crc,
            _ => crc32c::crc32c_append(self.crc, &data),
        };
        if u64::from(expected) != crc {
            return None;
        }
        match kind {
            METADATA => self.identity = Identity::decode(data).ok()?,
            ENTRY => {
                let Entry { term, index, .. } = Entry::decode(data).ok()?;
                // An entry replaces those from its index on.
                while self
                    .places
                    .last_key_value()
                    .is_some_and(|(last, _)| *last >= index)
                {
                    self.places.pop_last();
                }
                self.places.insert(index, Place { term, ..place });
            }
            STATE => self.committed = HardState::decode(data).ok()?.commit,
            SNAPSHOT => {
                let SnapshotRecord { index, term } = SnapshotRecord::decode(data).ok()?;
                self.snapshots.insert(Position { term, index });
            }
            CRC => {}
            // The checksum does not cover the type.
            _ => return None,
        }
        self.crc = expected;
        Some(())
    }
}

/// Returns the position of a snapshot file, and its JSON.
///
/// # Errors
///
/// The defect of the file.
pub fn decode_snapshot(file: Bytes) -> Result<(Position, Bytes), &'static str> {
    const DAMAGED: &str = "the file is damaged";
    let file = SnapshotFile::decode(file).map_err(|_| DAMAGED)?;
    if u64::from(crc32c::crc32c(&file.data)) != file.crc {
        return Err("the checksum does not match");
    }
    let Snapshot { data, metadata } = Snapshot::decode(file.data).map_err(|_| DAMAGED)?;
    let SnapshotMetadata { index, term } = metadata.unwrap_or_default();
    Ok((Position { term, index }, data))
}

fn read_exactly(input: &mut impl Read, length: u64) -> io::Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
    input.read_exact(&mut bytes)?;
    Ok(bytes.into())
}

/// Returns whether the part of a record in one sector is all zeros. The record begins at `offset` in its file.
fn has_unwritten_sector(record: &[u8], offset: u64) -> bool {
    let to_size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    let first = to_size(SECTOR_BYTES - offset % SECTOR_BYTES).min(record.len());
    let (first, rest) = record.split_at(first);
    let mut parts = std::iter::once(first).chain(rest.chunks(to_size(SECTOR_BYTES)));
    parts.any(|part| part.iter().all(|byte| *byte == 0))
}
