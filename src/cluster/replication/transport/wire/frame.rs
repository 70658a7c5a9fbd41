//! Frames: what is sent on a link, inside TLS.
//!
//! ```text
//! length u32   of the body
//! kind u8
//! body
//! ```

use bytes::{BufMut, Bytes, BytesMut};

use super::cursor::Malformed;
use super::kind::Kind;
use super::message;
use crate::consensus::message::{Body, Forwarded};

/// The largest body of a frame in bytes. A message that would need a larger one is not sent, and a larger length ends
/// the connection. Entries are at most a few MiB, and a batch of them is limited by the settings of Raft to far less.
pub(in crate::transport) const FRAME_BYTES_MAX: usize = 64 << 20;

/// Forwarded commands of more bytes than this are sent in several frames.
const FORWARD_BYTES_MAX: usize = 4 << 20;

/// Number of bytes that the read buffer grows by at a time, independent of the length in a frame.
const READ_STEP: usize = 64 * 1024;

/// The free capacity below which the read buffer grows.
const READ_MIN: usize = 1024;

/// The bytes of a frame before its body.
const HEAD_BYTES: usize = 4 + 1;

/// The body of a frame would be larger than [`FRAME_BYTES_MAX`]; its size in bytes. Nothing of it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) struct TooLarge(pub(in crate::transport) usize);

/// Appends a frame to `out`; `body` appends its body.
///
/// # Errors
///
/// [`TooLarge`]: the body is larger than [`FRAME_BYTES_MAX`].
pub(in crate::transport) fn put(
    kind: Kind,
    out: &mut BytesMut,
    body: impl FnOnce(&mut BytesMut),
) -> Result<(), TooLarge> {
    let start = out.len();
    out.put_u32_le(0);
    out.put_u8(kind.to_number());
    body(out);
    let bytes = out.len() - start - HEAD_BYTES;
    match u32::try_from(bytes) {
        Ok(length) if bytes <= FRAME_BYTES_MAX => {
            out[start..start + 4].copy_from_slice(&length.to_le_bytes());
            Ok(())
        }
        Ok(_) | Err(_) => {
            out.truncate(start);
            Err(TooLarge(bytes))
        }
    }
}

/// Appends the frames of a message: one, or several for many forwarded commands.
///
/// # Errors
///
/// [`TooLarge`]: a frame would be larger than [`FRAME_BYTES_MAX`].
pub(in crate::transport) fn put_message(body: &Body, out: &mut BytesMut) -> Result<(), TooLarge> {
    match body {
        Body::Raft(raft) => put(Kind::Raft, out, |out| message::put_raft(raft, out)),
        Body::Forward(list) => parts(list)
            .try_for_each(|part| put(Kind::Forward, out, |out| message::put_forward(part, out))),
        Body::StoreHash { index, hash } => put(Kind::StoreHash, out, |out| {
            message::put_store_hash(*index, *hash, out);
        }),
        Body::Leases(_) => put(Kind::Leases, out, |out| message::put(body, out)),
    }
}

/// Splits the list into parts that fit a frame each, if every single command does.
fn parts(list: &[Forwarded]) -> impl Iterator<Item = &[Forwarded]> {
    let mut rest = list;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fitting = rest
            .iter()
            .take_while(|forwarded| {
                bytes += message::forwarded_weight(forwarded);
                bytes <= FORWARD_BYTES_MAX
            })
            .count();
        let (part, after) = rest.split_at(fitting.max(1).min(rest.len()));
        rest = after;
        (!part.is_empty()).then_some(part)
    })
}

/// A received frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::transport) struct Frame {
    pub(in crate::transport) kind: Kind,
    pub(in crate::transport) body: Bytes,
}

impl Frame {
    /// Returns its size on the connection, in bytes.
    pub(in crate::transport) fn bytes(&self) -> usize {
        HEAD_BYTES + self.body.len()
    }
}

/// The reason why received bytes are not a valid frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::transport) enum FrameError {
    /// The length is out of range.
    #[error("invalid frame length: {0} bytes")]
    Length(usize),
    /// The kind or the body is not valid.
    #[error("{0}")]
    Body(#[from] Malformed),
}

/// Takes the next frame from the front of `buffer`; none if it is incomplete, and then the buffer has capacity to read
/// more. Its body has at most `bytes_max` bytes.
///
/// # Errors
///
/// [`FrameError`]: the bytes are not a valid frame. The connection must be closed.
pub(in crate::transport) fn take(
    buffer: &mut BytesMut,
    bytes_max: usize,
) -> Result<Option<Frame>, FrameError> {
    let Some((head, rest)) = buffer.split_first_chunk::<HEAD_BYTES>() else {
        // Entries share the buffer that they were read into, so each reservation is a new allocation.
        if buffer.capacity() < READ_MIN {
            buffer.reserve(READ_STEP);
        }
        return Ok(None);
    };
    let [l0, l1, l2, l3, kind] = *head;
    let bytes = usize::try_from(u32::from_le_bytes([l0, l1, l2, l3])).unwrap_or(usize::MAX);
    if bytes > bytes_max {
        return Err(FrameError::Length(bytes));
    }
    let kind = Kind::from_number(kind).ok_or(Malformed::Unknown("frame kind", kind.into()))?;
    if kind.is_bare() && bytes > 0 {
        return Err(Malformed::Trailing(bytes).into());
    }
    if rest.len() < bytes {
        let missing = bytes - rest.len();
        buffer.reserve(missing.min(READ_STEP));
        return Ok(None);
    }
    let mut frame = buffer.split_to(HEAD_BYTES + bytes).freeze();
    let body = frame.split_off(HEAD_BYTES);
    Ok(Some(Frame { kind, body }))
}

#[cfg(test)]
#[path = "frame_tests.rs"]
mod tests;
