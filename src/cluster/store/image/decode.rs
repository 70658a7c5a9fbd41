//! Rebuilds a store from its image (the serialized form used in snapshots), and validates the image
//! along the way.

use std::sync::Arc;

use bytes::{Buf, Bytes};

use oxetcd_base::cluster::ClusterVersion;

use super::super::codec::{alarm, member};
use super::super::{AlarmChange, ClusterTime, Store, WallTime, mvcc};
use super::MAGIC;
use super::event::{content, event};
use super::hash::hash_request;
use super::idempotency::{receipt, request};
use super::outline::{NodeTally, Outline};
use crate::FleetRecords;
use crate::audit::AuditLog;
use crate::codec::access_codec::rules;
use crate::codec::decision_codec::read_table;
use crate::codec::host_codec::hosts;
use crate::codec::member_codec::{permits, read_capacities, read_client_urls};
use crate::encoding::binary::{Malformed, Reader, SHORT};
use crate::migrate::Layout;
use crate::migrate::rollouts::record_codec::records;
use crate::state::applied::{Applied, Runs};
use crate::state::counters::COUNTERS;
use crate::tree::node::Node;
use crate::watch::history::{History, HistoryLimits};

/// Maximum size of one record, in bytes. It is enough for the event of a recursive delete of about
/// ten million keys.
const RECORD_BYTES_MAX: usize = 1 << 30;

/// The highest store index that an image may contain. Real clusters never reach it, and it leaves
/// ample room below integer overflow.
const INDEX_MAX: u64 = u64::MAX / 2;

/// The reason why a snapshot image cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The input does not start with the magic bytes of a store image.
    #[error("not an image of a store")]
    Foreign,
    /// The image's format number is unknown, typically because a newer release wrote the image.
    #[error("the image of the store has format {0}; this version reads up to format {latest}", latest = ClusterVersion::LATEST)]
    Version(u32),
    /// The image is truncated or contains invalid data.
    #[error("the image of the store is damaged: {0}")]
    Malformed(Malformed),
}

impl From<Malformed> for ImageError {
    fn from(what: Malformed) -> Self {
        Self::Malformed(what)
    }
}

/// A streaming decoder for snapshot images. It accepts chunks of any size, and buffers at most one
/// incomplete record between chunks.
pub struct Decoder {
    store: Store,
    limits: HistoryLimits,
    next: Expected,
    v3: mvcc::image::Decoder,
    /// Bytes that are not decoded yet.
    pending: Vec<u8>,
    /// Counters for a verify-only pass. If set, records are validated and counted instead of
    /// stored.
    tally: Option<NodeTally>,
}

/// A validator that checks a snapshot image without loading its keys into memory. It checks each
/// record, the order of the records and the hash of the v3 state. It does not check references
/// between records.
pub struct Inspector(Decoder);

/// The decoder's state: the part of the image that it expects next.
#[derive(Clone, Copy)]
enum Expected {
    Magic,
    Head,
    /// The records of used idempotency keys. The fields are (records left, cached responses left,
    /// v2 nodes left).
    Receipts(usize, usize, usize),
    /// Cached responses to requests with an idempotency key. The two fields are the numbers of
    /// responses and nodes still to be read.
    Requests(usize, usize),
    /// Nodes of the v2 tree. The field counts the nodes still to be read.
    Nodes(usize),
    History,
    /// Events of the watch history. The fields are the number of events still to be read, and the
    /// index that the next event must exceed.
    Events(usize, u64),
    /// The records of the audit log and of the v3 state.
    V3,
    End,
}

/// Decodes a complete snapshot image, keeping as much of its event history as `limits` allow.
///
/// # Errors
///
/// - [`ImageError::Foreign`]: the input does not start with the magic bytes.
/// - [`ImageError::Version`]: this release does not support the image's format version.
/// - [`ImageError::Malformed`]: the input is not the result of [`encode`](super::encode()).
pub fn decode(image: &[u8], limits: HistoryLimits) -> Result<Store, ImageError> {
    let mut decoder = Decoder::new(limits);
    let rest = decoder.read(image, None)?;
    decoder.pending.extend_from_slice(rest);
    decoder.finish()
}

impl Default for Inspector {
    fn default() -> Self {
        let mut decoder = Decoder::new(HistoryLimits {
            events: 0,
            bytes: 0,
        });
        decoder.tally = Some(NodeTally::default());
        decoder.v3.tally = Some(mvcc::image::Tally::default());
        Self(decoder)
    }
}

impl Inspector {
    /// Validates the next chunk of the image. Returns the same errors as [`Decoder::feed`].
    pub fn feed(&mut self, chunk: &[u8]) -> Result<(), ImageError> {
        self.0.feed(chunk)
    }

    /// Returns a summary of the inspected store. Like [`Decoder::finish`], fails if the image is
    /// truncated or has trailing bytes.
    pub fn finish(mut self) -> Result<Outline, ImageError> {
        let nodes = self.0.tally.take().unwrap_or_default();
        let v3 = self.0.v3.tally.take().unwrap_or_default();
        Ok(Outline {
            client_keys: nodes.client_keys + v3.keys,
            v3_keys: v3.keys,
            leases: v3.leases,
            ..self.0.finish()?.outline()
        })
    }
}

impl Decoder {
    /// Creates a decoder that keeps as much of the image's event history as `limits` allow.
    pub fn new(limits: HistoryLimits) -> Self {
        Self {
            store: Store::new(limits),
            limits,
            next: Expected::Magic,
            v3: mvcc::image::Decoder::default(),
            pending: Vec::new(),
            tally: None,
        }
    }

    /// Creates a faster decoder for a store that a restore changes and encodes again.
    ///
    /// The store keeps its v3 versions as the records of the image. It can count its v3 keys and
    /// remove leases, but must not read or write v3 keys.
    pub fn for_restore(limits: HistoryLimits) -> Self {
        let mut decoder = Self::new(limits);
        decoder.v3.kept = Some(mvcc::image::KeptRecords::default());
        decoder
    }

    /// Decodes the next chunk of the image.
    ///
    /// # Errors
    ///
    /// The same errors as [`decode`]. Do not use the decoder again after an error.
    pub fn feed(&mut self, chunk: &[u8]) -> Result<(), ImageError> {
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(chunk);
        let mut pending = Bytes::from(pending);

        let keeps_records = self.v3.kept.is_some();
        let left = self
            .read(&pending, keeps_records.then_some(&pending))?
            .len();

        // The conversion reuses the buffer unless the store refers to it.
        pending.advance(pending.len() - left);
        self.pending = pending.into();
        Ok(())
    }

    /// Returns the decoded store. Call this after feeding the last chunk.
    ///
    /// # Errors
    ///
    /// [`ImageError::Malformed`]: the image is truncated, or there are bytes after its end.
    pub fn finish(self) -> Result<Store, ImageError> {
        match self.next {
            Expected::End if self.pending.is_empty() => Ok(self.store),
            Expected::End => Err(Malformed("bytes after the end").into()),
            Expected::Magic
            | Expected::Head
            | Expected::Receipts(..)
            | Expected::Requests(..)
            | Expected::Nodes(_)
            | Expected::History
            | Expected::Events(..)
            | Expected::V3 => Err(SHORT.into()),
        }
    }

    /// Decodes all complete records in `bytes`, and returns the remaining bytes. If they are
    /// also given as `shared`, decoded values are slices of that buffer.
    fn read<'a>(
        &mut self,
        mut bytes: &'a [u8],
        shared: Option<&Bytes>,
    ) -> Result<&'a [u8], ImageError> {
        if matches!(self.next, Expected::Magic) {
            let Some((version, rest)) = preamble(bytes)? else {
                return Ok(bytes);
            };
            self.store.upgrade(version);
            bytes = rest;
            self.next = Expected::Head;
        }
        while !matches!(self.next, Expected::End) {
            let mut reader = Reader::new(bytes);
            let length = match reader.length() {
                Ok(length) if length <= RECORD_BYTES_MAX => length,
                Ok(_) => return Err(Malformed("a record is too long").into()),
                Err(SHORT) => break,
                Err(error) => return Err(error.into()),
            };
            let Ok(record) = reader.take(length) else {
                break;
            };
            self.record(record, shared)?;
            bytes = &bytes[bytes.len() - reader.left()..];
        }
        Ok(bytes)
    }

    fn record(&mut self, record: &[u8], shared: Option<&Bytes>) -> Result<(), Malformed> {
        let mut reader = Reader::within(record, shared);
        let layout = Layout::of(self.store.version);
        self.next = match self.next {
            Expected::Magic | Expected::Head => {
                let (requests, nodes) = self.head(&mut reader)?;
                let receipts = if layout.has_receipts {
                    reader.length()?
                } else {
                    0
                };

                if layout.has_permits {
                    self.store.permits = permits(&mut reader)?;
                    read_client_urls(&mut reader, &mut self.store.members)?;
                    if reader.left() > 0 {
                        self.store.hosts = hosts(&mut reader, layout)?;
                    }
                    if reader.left() > 0 {
                        self.store.hosts.is_managed = reader.flag()?;
                        if layout.has_record_table {
                            self.store.records = FleetRecords::new(read_table(&mut reader)?);
                        } else {
                            self.store.unmigrated_records = records(&mut reader)?;
                        }
                    }
                    if reader.left() > 0 && self.store.version >= ClusterVersion::V11 {
                        read_capacities(&mut reader, &mut self.store.members)?;
                    }
                }

                after_receipts(receipts, requests, nodes)
            }
            Expected::Receipts(left, requests, nodes) => {
                self.receipt(&mut reader)?;
                after_receipts(left.saturating_sub(1), requests, nodes)
            }
            Expected::Requests(left, nodes) => {
                self.request(&mut reader)?;
                after_requests(left.saturating_sub(1), nodes)
            }
            Expected::Nodes(left) => {
                self.node(&mut reader)?;
                after_nodes(left.saturating_sub(1))
            }
            Expected::History => {
                let mut writes = [0; COUNTERS];
                for count in &mut writes {
                    *count = reader.number()?;
                }
                self.store.counters.set_writes(writes);

                let dropped = reader.number()?;
                let events = reader.length()?;
                if dropped > self.store.index {
                    return Err(Malformed("the history is ahead of the index"));
                }
                self.store.history = History::new(self.limits, dropped);
                self.after_events(events, dropped)
            }
            Expected::Events(left, above) => {
                let mut event = event(&mut reader)?;
                let index = event.index();
                if index <= above || index > self.store.index {
                    return Err(Malformed("the history is out of order"));
                }

                // If the tree holds the same value as the event, share one allocation to save
                // memory. The store from which the snapshot was taken shared it too.
                if let Some(node) = self.store.tree.get(&event.node.path)
                    && node.value == event.node.value
                {
                    event.node.value.clone_from(&node.value);
                }

                self.store.history.push(Arc::new(event));
                self.after_events(left.saturating_sub(1), index)
            }
            Expected::V3 if layout.has_audit_log && AuditLog::has_image_record(record) => {
                return (self.store.audit).read_image_record(record, self.tally.is_none());
            }
            Expected::V3 => match self.v3.record(&mut reader)? {
                Some(state) => {
                    self.store.v3 = state;
                    self.store.update_access_hash();
                    Expected::End
                }
                None => Expected::V3,
            },
            Expected::End => return Err(Malformed("bytes after the end")),
        };

        reader.end()
    }

    fn after_events(&self, left: usize, above: u64) -> Expected {
        match left {
            0 if Layout::of(self.store.version).has_v3 => Expected::V3,
            0 => Expected::End,
            left => Expected::Events(left, above),
        }
    }

    /// Decodes the header record. Returns how many cached requests and how many tree nodes the
    /// image contains.
    fn head(&mut self, reader: &mut Reader<'_>) -> Result<(usize, usize), Malformed> {
        let store = &mut self.store;
        store.index = reader.number()?;
        if store.index > INDEX_MAX {
            return Err(Malformed("the index is too high"));
        }
        store.clock = ClusterTime::from_nanos(reader.number()?);
        store.wall_clock_zero = WallTime::from_nanos(reader.number()?);

        let mut above = 0;
        for _ in 0..reader.length()? {
            let member = member(reader)?;
            if member.id.get() <= above {
                return Err(Malformed("the members are out of order"));
            }
            above = member.id.get();
            store.members.put(member, reader.number()?);
        }

        store.applied = applied(reader)?;
        store.access = Arc::new(rules(reader)?);
        store.update_access_hash();

        let mut last = None;
        for _ in 0..reader.length()? {
            let member = reader.member_id()?;
            let alarm = alarm(reader)?;
            let is_out_of_order = last >= Some((member, alarm));
            if is_out_of_order || store.members.get(member).is_none() {
                return Err(Malformed("an alarm is out of order, or of no member"));
            }
            last = Some((member, alarm));
            store.alarms.set(AlarmChange {
                member,
                alarm,
                is_active: true,
            });
        }

        let requests = reader.length()?;
        match reader.length()? {
            0 => Err(Malformed("there is no root")),
            nodes => Ok((requests, nodes)),
        }
    }

    fn receipt(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let receipt = receipt(reader)?;
        if self.tally.is_some() {
            return Ok(());
        }
        let receipts = self.store.idempotency.receipts.get_or_insert_default();
        if receipts
            .all()
            .back()
            .is_some_and(|last| last.time > receipt.time)
        {
            return Err(Malformed("the receipts are out of order"));
        }
        receipts.push(receipt);
        Ok(())
    }

    fn request(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let request = request(reader)?;
        if self.tally.is_some() {
            return Ok(());
        }
        if !self.store.idempotency.is_next(&request) {
            return Err(Malformed("the answered requests are out of order"));
        }
        let hash = hash_request(&request);
        self.store.idempotency.cache(request, hash);
        Ok(())
    }

    fn node(&mut self, reader: &mut Reader<'_>) -> Result<(), Malformed> {
        let path = reader.path()?;
        let (value, deadline) = content(reader)?;
        let node = Node {
            value: value.map(Into::into),
            deadline,
            created: reader.number()?,
            modified: reader.number()?,
        };
        let tree = &mut self.store.tree;
        let is_in_order = match (path.parent(), &self.tally) {
            (None, _) => node == Node::directory(0),
            (Some(_), Some(tally)) => tally.is_next(&path),
            (Some(parent), None) => {
                let last = tree.nodes().get_max().map(|(last, _)| last);
                last.is_some_and(|last| *last < path)
                    && tree.get(&parent).is_some_and(Node::is_directory)
            }
        };
        if !is_in_order || node.modified > self.store.index {
            return Err(Malformed("a key is out of order"));
        }
        match &mut self.tally {
            Some(tally) => tally.add(path),
            None => tree.put(path, node),
        }
        Ok(())
    }
}

/// Returns the cluster version of the image that begins with `bytes`, if it is a supported one.
pub fn version_of(bytes: &[u8]) -> Option<ClusterVersion> {
    preamble(bytes).ok()?.map(|(version, _)| version)
}

/// Checks the magic bytes, and returns the image's cluster version and the remaining input. Returns
/// `None` if more input is needed.
fn preamble(bytes: &[u8]) -> Result<Option<(ClusterVersion, &[u8])>, ImageError> {
    let seen = bytes.len().min(MAGIC.len());
    if bytes[..seen] != MAGIC[..seen] {
        return Err(ImageError::Foreign);
    }
    let version = bytes.get(MAGIC.len()..).and_then(<[u8]>::split_first_chunk);
    let Some((number, rest)) = version else {
        return Ok(None);
    };
    let number = u32::from_le_bytes(*number);
    let version = ClusterVersion::supported(number.into()).ok_or(ImageError::Version(number))?;
    Ok(Some((version, rest)))
}

fn after_receipts(left: usize, requests: usize, nodes: usize) -> Expected {
    match left {
        0 => after_requests(requests, nodes),
        left => Expected::Receipts(left, requests, nodes),
    }
}

fn after_requests(left: usize, nodes: usize) -> Expected {
    match left {
        0 => Expected::Nodes(nodes),
        left => Expected::Requests(left, nodes),
    }
}

fn after_nodes(left: usize) -> Expected {
    match left {
        0 => Expected::History,
        left => Expected::Nodes(left),
    }
}

fn applied(reader: &mut Reader<'_>) -> Result<Applied, Malformed> {
    let mut applied = Applied::default();
    let mut above = 0;
    for _ in 0..reader.length()? {
        let member = reader.member_id()?;
        let mut runs = Runs::new();
        for _ in 0..reader.length()? {
            let first = reader.number()?;
            let last = reader.number()?;
            if runs.get_max().is_some_and(|(before, _)| *before >= first) {
                return Err(Malformed("the command ids are out of order"));
            }
            runs.insert(first, last);
        }
        if member.get() <= above || !applied.restore(member, runs) {
            return Err(Malformed("the command ids are out of order"));
        }
        above = member.get();
    }
    Ok(applied)
}
