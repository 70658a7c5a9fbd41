//! Serializes a store into a snapshot image, in chunks so that the image can be streamed.

use bytes::Bytes;

use super::super::codec::put_member;
use super::super::{Event, Path, Store, mvcc};
use super::MAGIC;
use super::event::{put_content, put_event};
use super::idempotency::{put_receipt, put_request};
use crate::codec::access_codec::put_rules;
use crate::codec::decision_codec::put_table;
use crate::codec::host_codec::put_hosts;
use crate::codec::member_codec::{put_capacities, put_client_urls, put_permits};
use crate::encoding::binary::{put_bytes, put_length, put_member_id, put_number, put_path};
use crate::migrate::Layout;
use crate::migrate::rollouts::record_codec::put_records;
use crate::state::idempotency::AnsweredRequest;
use crate::state::receipts::{Receipt, Receipts};
use crate::tree::node::Node;

/// Target size of an output chunk, in bytes. Records are never split, so a chunk's last record can
/// take it over this size.
pub const CHUNK_BYTES: usize = 64 << 10;

/// One length-prefixed record of a snapshot image.
enum Record<'a> {
    /// The header, with cluster-wide state such as the index, clock, members and access rules.
    Head(&'a Store),
    /// A marker that an idempotency key has been used, so that a retry is not applied twice. Cached
    /// responses are stored separately, in `Request` records.
    Receipt(&'a Receipt),
    /// A request with an idempotency key, and its cached response.
    Request(&'a AnsweredRequest),
    /// A file or directory of the v2 tree.
    Node(&'a Path, &'a Node),
    /// The header of the v2 watch history: the write counters, the index of the last dropped event,
    /// and the number of `Event` records that follow.
    History(&'a Store),
    Event(&'a Event),
    Audit(Bytes),
    V3(mvcc::image::Record<'a>),
}

/// Encodes a store in chunks of about [`CHUNK_BYTES`]. Equal stores produce identical bytes.
///
/// Pass a clone of the store, so that the store's lock is not held while encoding.
pub fn encode(store: &Store) -> impl Iterator<Item = Bytes> + Send {
    let has_v3 = Layout::of(store.version).has_v3;
    let v3 = has_v3.then(|| store.v3.records().map(Record::V3));
    let mut records = replicated(store)
        .chain(history(store))
        .chain(store.audit.to_image().into_iter().map(Record::Audit))
        .chain(v3.into_iter().flatten());
    let mut first = true;
    let mut scratch = Vec::new();
    std::iter::from_fn(move || {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 8);
        if std::mem::take(&mut first) {
            chunk.extend_from_slice(MAGIC);
            chunk.extend_from_slice(&store.version.0.to_le_bytes());
        }
        while chunk.len() < CHUNK_BYTES {
            let Some(record) = records.next() else {
                break;
            };
            scratch.clear();
            record.put(&mut scratch);
            put_bytes(&mut chunk, &scratch);
        }
        (!chunk.is_empty()).then(|| Bytes::from(chunk))
    })
}

/// Encodes only the image's header record, as input for the store's hash.
pub(super) fn encode_head(store: &Store) -> Vec<u8> {
    let mut out = Vec::new();
    put_head(&mut out, store);
    out
}

/// Encodes a request with its cached response, as input for the store's hash.
pub(super) fn encode_request(request: &AnsweredRequest) -> Vec<u8> {
    let mut out = Vec::new();
    put_request(&mut out, request);
    out
}

/// Returns the snapshot records for the header, the idempotency cache and the v2 tree. These
/// records are identical on all members.
fn replicated(store: &Store) -> impl Iterator<Item = Record<'_>> + Send {
    let nodes = store.tree.nodes().iter();
    let requests = store.idempotency.requests().map(Record::Request);
    let nodes = nodes.map(|(path, node)| Record::Node(path, node));
    let receipts = store.idempotency.receipts.iter().flat_map(Receipts::all);
    std::iter::once(Record::Head(store))
        .chain(receipts.map(Record::Receipt))
        .chain(requests)
        .chain(nodes)
}

/// Returns the records of the event history. They can differ between members, because each member
/// sets its own history limits.
fn history(store: &Store) -> impl Iterator<Item = Record<'_>> + Send {
    let events = store.history.events().map(|event| Record::Event(event));
    std::iter::once(Record::History(store)).chain(events)
}

impl Record<'_> {
    /// Appends the encoded record to `out`, without a length prefix.
    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Head(store) => put_head(out, store),
            Self::Receipt(receipt) => put_receipt(out, receipt),
            Self::Request(request) => put_request(out, request),
            Self::Node(path, node) => {
                put_path(out, path);
                put_content(out, node.value.as_deref(), node.deadline);
                put_number(out, node.created);
                put_number(out, node.modified);
            }
            Self::History(store) => {
                for count in store.counters.writes() {
                    put_number(out, *count);
                }
                put_number(out, store.history.dropped());
                put_length(out, store.history.len());
            }
            Self::Event(event) => put_event(out, event),
            Self::Audit(encoded) => out.extend_from_slice(encoded),
            Self::V3(record) => record.put(out),
        }
    }
}

fn put_head(out: &mut Vec<u8>, store: &Store) {
    put_number(out, store.index);
    put_number(out, store.clock.as_nanos());
    put_number(out, store.wall_clock_zero.as_nanos());

    put_length(out, store.members.entries().count());
    for entry in store.members.entries() {
        put_member(out, &entry.member);
        put_number(out, entry.written);
    }

    put_length(out, store.applied.members().len());
    for (member, runs) in store.applied.members() {
        put_member_id(out, *member);
        put_length(out, runs.len());
        for (first, last) in runs {
            put_number(out, *first);
            put_number(out, *last);
        }
    }

    put_rules(out, &store.access);

    put_length(out, store.alarms.iter().len());
    for (member, alarm) in store.alarms.iter() {
        put_member_id(out, member);
        out.push(alarm.number());
    }

    put_length(out, store.idempotency.len());
    put_length(out, store.tree.nodes().len());
    if let Some(receipts) = &store.idempotency.receipts {
        put_length(out, receipts.all().len());
    }

    let layout = Layout::of(store.version);
    if layout.has_permits {
        put_permits(out, &store.permits);
        put_client_urls(out, &store.members);
    }

    // Each of the remaining fields is present if it is used, or if a later one follows.
    let has_capacities = !store.members.capacities().is_empty();
    let has_records =
        store.records.is_used() || store.unmigrated_records.is_used() || has_capacities;
    if store.hosts.is_managed || has_records {
        put_hosts(out, &store.hosts, layout);
    }
    if has_records {
        out.push(store.hosts.is_managed.into());
        if layout.has_record_table {
            put_table(out, store.records.table());
        } else {
            put_records(out, &store.unmigrated_records);
        }
    }
    if has_capacities {
        put_capacities(out, &store.members);
    }
}
