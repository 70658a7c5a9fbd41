//! The formats of the first release. They are converted to image version 1 and its entries by inserting the missing fields.

use bytes::Bytes;
use serde_json::Value;

use oxetcd_base::cluster::{MemberList, PublicKey};
use oxetcd_replication::wal::{Entry, EntryKind};
use oxetcd_store::encoding::binary::{Reader, put_bytes};
use oxetcd_store::{Malformed, Store, codec};

use super::keys::Keys;
use super::rules;
use crate::membership::api;

/// The magic and the version of an image.
const PREAMBLE: &[u8] = b"oxestore\x01\0\0\0";

/// The number of write counters in the history record. The first release did not store them.
const COUNTERS: usize = 13;

/// The command kind "put member".
const PUT_MEMBER: u8 = 11;

/// The lengths of a membership entry's step, and of a command id.
const STEP_BYTES: usize = 9;
const COMMAND_ID_BYTES: usize = 16;

/// A reader that copies its input, with insertions at the read position.
struct Splicer<'a> {
    reader: Reader<'a>,
    uncopied: &'a [u8],
    output: Vec<u8>,
}

impl<'a> Splicer<'a> {
    fn new(input: &'a [u8]) -> Self {
        Self {
            reader: Reader::new(input),
            uncopied: input,
            output: Vec::new(),
        }
    }

    fn insert(&mut self, bytes: &[u8]) {
        let (read, rest) = self
            .uncopied
            .split_at(self.uncopied.len() - self.reader.left());
        self.output.extend_from_slice(read);
        self.output.extend_from_slice(bytes);
        self.uncopied = rest;
    }

    /// Reads a member, and inserts its key between the id and the name and two URLs.
    fn member(&mut self, keys: &Keys) -> Result<(), Malformed> {
        let id = self.reader.member_id()?;
        self.insert(keys.of(id).public().as_bytes());
        (0..3).try_for_each(|_| self.reader.text().map(drop))
    }

    fn finish(mut self) -> Vec<u8> {
        self.output.extend_from_slice(self.uncopied);
        self.output
    }
}

/// Converts an image. Its nodes and events stay as they are.
pub(super) fn convert_image(old: &[u8], keys: &Keys) -> Result<Bytes, Malformed> {
    let mut records = Reader::new(
        old.strip_prefix(PREAMBLE)
            .ok_or(Malformed("unknown format"))?,
    );
    let (head, nodes) = convert_head(records.bytes()?, keys)?;
    let mut image = PREAMBLE.to_vec();
    put_bytes(&mut image, &head);
    for _ in 0..nodes {
        put_bytes(&mut image, records.bytes()?);
    }
    put_bytes(&mut image, &[&[0; COUNTERS], records.bytes()?].concat());
    image.extend_from_slice(records.take(records.left())?);
    Ok(image.into())
}

/// Returns the converted head record, and the number of nodes.
fn convert_head(old: &[u8], keys: &Keys) -> Result<(Vec<u8>, usize), Malformed> {
    let mut head = Splicer::new(old);
    let (_index, _clock) = (head.reader.number()?, head.reader.number()?);
    // The wall clock is unset: it must be equal on all members, so the next leader sets it.
    head.insert(&[0]);
    for _ in 0..head.reader.length()? {
        head.member(keys)?;
        let _written = head.reader.number()?;
    }
    // The runs of applied command ids.
    for _ in 0..head.reader.length()? {
        head.reader.member_id()?;
        for _ in 0..head.reader.length()? {
            let (_first, _last) = (head.reader.number()?, head.reader.number()?);
        }
    }
    // Access control is off; there are no passwords, users, roles, alarms or idempotency keys.
    head.insert(&[0; 6]);
    let nodes = head.reader.length()?;
    Ok((head.finish(), nodes))
}

/// Converts the data of an entry, and applies it to `store`, which holds all earlier entries.
pub(super) fn convert_entry(
    entry: &Entry,
    keys: &Keys,
    store: &mut Store,
) -> Result<Bytes, Malformed> {
    let Some(&first) = entry.data.first() else {
        return Ok(Bytes::new());
    };
    let steps = match entry.kind {
        EntryKind::Command => 0,
        EntryKind::Membership => 1 + usize::from(first) * STEP_BYTES,
    };
    let (steps, command) = entry
        .data
        .split_at_checked(steps)
        .ok_or(Malformed("truncated"))?;
    let mut command = Splicer::new(command);
    let _stamp = command.reader.fixed()?;
    if command.reader.flag()? {
        command.reader.take(COMMAND_ID_BYTES)?;
    }
    if command.reader.byte()? == PUT_MEMBER {
        command.member(keys)?;
    }
    let mut stamped = codec::decode_stamped(&command.finish().into())?;
    rules::preserve_outcome(&mut stamped.command, store);
    // The log also holds commands that failed.
    let _ = store.apply(&stamped, &mut Vec::new());
    Ok([steps, &codec::encode_stamped(&stamped)].concat().into())
}

/// Reads an old standby file, with zeros as the keys. Returns `None` for any other content.
pub(super) fn read_standby(json: &[u8]) -> Option<MemberList> {
    let mut list: Value = serde_json::from_slice(json).ok()?;
    let key = Value::from(PublicKey::new([0; PublicKey::BYTES]).to_string());
    for member in list.get_mut("members")?.as_array_mut()? {
        if member
            .as_object_mut()?
            .insert("key".into(), key.clone())
            .is_some()
        {
            return None;
        }
    }
    api::decode_member_list(list.to_string().as_bytes()).ok()
}
