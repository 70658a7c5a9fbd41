//! The frames that a client of HTTP/2 sends. Each header block is held back until it is whole, and then [repaired](super::repair).

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use oxetcd_system::limits::Client;

use super::activity::{Activity, FREE_BYTES_MAX};
use super::hpack::FIELD_OVERHEAD;
use super::repair::Table;
use crate::http::http1::head::{HEAD_BYTES_MAX, HEADER_BYTES_MAX};

const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;

/// The length of the longest frame that the server accepts.
const FRAME_BYTES_MAX: usize = 16 << 10;

/// The frames of one header block. They are scanned again after each read.
const FRAMES_MAX: usize = 128;

/// The length of a block without its target, above which it does not even get status 431. h2's table can keep the buffers of
/// such fields in memory.
const FIELD_BYTES_MAX: usize = 2 * HEADER_BYTES_MAX;

/// The fields of a block. One that is a single byte here takes far more memory in h2, also in trailers that nobody reads.
const FIELDS_MAX: usize = HEADER_BYTES_MAX / FIELD_OVERHEAD;

/// The types of frames, and their flags.
const HEADERS: u8 = 1;
const PUSH_PROMISE: u8 = 5;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The bytes that a client has sent, and hyper has not read.
pub(super) struct Received {
    bytes: BytesMut,
    /// The start of the first frame that is not examined yet. It may lie beyond the bytes.
    next_frame: usize,
    table: Table,
    client: Client,
    /// The charge for a long block against `-max-request-bytes`.
    payer: Option<Arc<Activity>>,
}

/// The head of a frame.
#[derive(Clone, Copy)]
struct Head {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Received {
    /// Starts at the first byte of a connection.
    pub(super) fn new(early: &[u8], client: Client) -> Self {
        Self {
            bytes: early.into(),
            next_frame: PREFACE_BYTES,
            table: Table::default(),
            client,
            payer: None,
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Takes up to `length` bytes; none while a header block is incomplete.
    ///
    /// # Errors
    ///
    /// A header block exceeds a limit, or is a `PUSH_PROMISE`.
    pub(super) fn take(&mut self, length: usize) -> io::Result<Bytes> {
        while self.next_frame < length
            && let Some(examined) = self.examine()?
        {
            self.next_frame += examined;
        }
        let length = length.min(self.next_frame).min(self.bytes.len());
        self.next_frame -= length;
        let taken = self.bytes.split_to(length).freeze();
        if self.bytes.len() <= FREE_BYTES_MAX && self.payer.take().is_some() {
            // Frees the long buffer.
            self.bytes = self.bytes[..].into();
        }
        Ok(taken)
    }

    /// Returns the length of the next frame, or of all those of a header block; none if more bytes are needed.
    fn examine(&mut self) -> io::Result<Option<usize>> {
        let unread = self.bytes.get(self.next_frame..).unwrap_or_default();
        let Some(first) = Head::read(unread) else {
            return Ok(None);
        };
        // h2 would refuse it only after it has collected the whole block.
        if first.kind == PUSH_PROMISE {
            return Err(io::Error::other("a client has sent PUSH_PROMISE"));
        }
        let (mut length, mut kind, mut is_whole) = (0, HEADERS, false);
        for count in 1.. {
            let Some(head) = unread.get(length..).and_then(Head::read) else {
                break;
            };
            length += FRAME_HEAD_BYTES + head.length;
            // Within a block, h2 ends the connection for each of these.
            if head.kind != kind || head.stream != first.stream || head.length > FRAME_BYTES_MAX {
                return Ok(Some(length));
            }
            if length > HEAD_BYTES_MAX || count > FRAMES_MAX {
                return Err(too_long());
            }
            if head.flags & END_HEADERS != 0 {
                is_whole = length <= unread.len();
                break;
            }
            kind = CONTINUATION;
        }
        let received = length.min(unread.len());
        if received > FREE_BYTES_MAX {
            let payer = (self.payer).get_or_insert_with(|| Activity::new(self.client.clone()));
            payer.charge(received).map_err(io::Error::other)?;
        }
        is_whole.then(|| self.repair(first, length)).transpose()
    }

    /// Repairs the header block in the next `length` bytes if it needs that, and returns the new length of its frames.
    fn repair(&mut self, first: Head, length: usize) -> io::Result<usize> {
        let (before, unread) = self.bytes.split_at(self.next_frame);
        let (frames, after) = unread.split_at(length);
        let start = if first.flags & PRIORITY == 0 { 0 } else { 5 };
        let block = join(first, frames);
        // h2 ends the connection for a block that cannot be read.
        let Some(repaired) = (block.as_ref()).and_then(|block| self.table.repair(block, start))
        else {
            return Ok(length);
        };
        if repaired.fields.len() > FIELD_BYTES_MAX || repaired.count > FIELDS_MAX {
            return Err(too_long());
        }
        let Some(block) = repaired.into_changed() else {
            return Ok(length);
        };
        let frames = split(first, &block);
        self.bytes = Bytes::from([before, &frames, after].concat()).into();
        Ok(frames.len())
    }
}

impl Head {
    fn read(bytes: &[u8]) -> Option<Self> {
        let &[high, middle, low, kind, flags, stream @ ..] =
            bytes.first_chunk::<FRAME_HEAD_BYTES>()?;
        Some(Self {
            length: u32::from_be_bytes([0, high, middle, low]) as usize,
            kind,
            flags,
            // The first bit is reserved, and h2 ignores it.
            stream: u32::from_be_bytes(stream) & (u32::MAX >> 1),
        })
    }
}

/// Returns the payloads of whole frames without the padding; none if that is invalid.
fn join(first: Head, frames: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (mut payload, mut rest) = frames[FRAME_HEAD_BYTES..].split_at(first.length);
    if first.flags & PADDED != 0 {
        let (padding, padded) = payload.split_first()?;
        payload = &padded[..padded.len().checked_sub(usize::from(*padding))?];
    }
    let mut block = Cow::Borrowed(payload);
    while let Some(head) = Head::read(rest) {
        (payload, rest) = rest[FRAME_HEAD_BYTES..].split_at(head.length);
        block.to_mut().extend_from_slice(payload);
    }
    Some(block)
}

/// Returns the frames for a header block that began with `first`.
fn split(first: Head, block: &[u8]) -> Vec<u8> {
    let (mut kind, mut flags) = (HEADERS, first.flags & !(PADDED | END_HEADERS));
    let (mut frames, mut payloads) = (Vec::new(), block.chunks(FRAME_BYTES_MAX).peekable());
    while let Some(payload) = payloads.next() {
        if payloads.peek().is_none() {
            flags |= END_HEADERS;
        }
        frames.put_uint(payload.len() as u64, 3);
        frames.put_slice(&[kind, flags]);
        frames.put_u32(first.stream);
        frames.put_slice(payload);
        (kind, flags) = (CONTINUATION, 0);
    }
    frames
}

fn too_long() -> io::Error {
    io::Error::other("the head of a request is too long")
}

#[cfg(test)]
#[path = "frames_tests.rs"]
mod tests;
