//! Bounds-checked reading of a peer's bytes. No length is used for an allocation before it is checked.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// A payload of at least this many bytes may stay a slice of its frame.
const SLICE_BYTES_MIN: usize = 16 * 1024;

/// The reason why the body of a frame is not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::transport) enum Malformed {
    /// The body ends too early.
    #[error("truncated message")]
    Short,
    /// This number of bytes follows the end.
    #[error("{0} bytes after the end of a message")]
    Trailing(usize),
    /// A number that is not a valid value of the named field.
    #[error("unknown {0} {1}")]
    Unknown(&'static str, u64),
    /// A value that no member sends.
    #[error("{0}")]
    Impossible(&'static str),
}

/// Appends a length and the bytes, as [`Cursor::bytes`] reads them.
pub(super) fn put_bytes(bytes: &[u8], out: &mut BytesMut) {
    put_length(bytes.len(), out);
    out.put_slice(bytes);
}

/// Appends a length. One that does not fit in four bytes makes a frame that is too large, which is refused when sending.
pub(super) fn put_length(length: usize, out: &mut BytesMut) {
    out.put_u32_le(u32::try_from(length).unwrap_or(u32::MAX));
}

/// Reads the body of one frame from front to back.
pub(in crate::transport) struct Cursor {
    rest: Bytes,
    frame_bytes: usize,
}

impl Cursor {
    /// Creates a cursor at the start of `body`.
    pub(in crate::transport) fn new(body: Bytes) -> Self {
        Self {
            frame_bytes: body.len(),
            rest: body,
        }
    }

    /// Reads the next byte.
    pub(in crate::transport) fn u8(&mut self) -> Result<u8, Malformed> {
        self.rest.try_get_u8().map_err(|_| Malformed::Short)
    }

    /// Reads four bytes as a length or count.
    pub(in crate::transport) fn length(&mut self) -> Result<usize, Malformed> {
        let number = self.rest.try_get_u32_le().map_err(|_| Malformed::Short)?;
        usize::try_from(number).map_err(|_| Malformed::Short)
    }

    /// Reads the next `N` bytes.
    pub(in crate::transport) fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let mut array = [0; N];
        let copied = self.rest.try_copy_to_slice(&mut array);
        copied.map_err(|_| Malformed::Short)?;
        Ok(array)
    }

    /// Reads the next eight bytes.
    pub(in crate::transport) fn u64(&mut self) -> Result<u64, Malformed> {
        self.rest.try_get_u64_le().map_err(|_| Malformed::Short)
    }

    /// Reads a count of values that take at least `bytes_min` each; never more than the rest can hold.
    pub(in crate::transport) fn count(&mut self, bytes_min: usize) -> Result<usize, Malformed> {
        let count = self.length()?;
        if count > self.rest.len() / bytes_min {
            return Err(Malformed::Short);
        }
        Ok(count)
    }

    /// Returns a length, and that number of bytes.
    ///
    /// A slice keeps the whole frame in memory as long as it lives, and a small value may live in the tree for
    /// years. So only a payload that makes up most of a large frame stays a slice; others are copied.
    pub(in crate::transport) fn bytes(&mut self) -> Result<Bytes, Malformed> {
        let length = self.length()?;
        if length > self.rest.len() {
            return Err(Malformed::Short);
        }
        let slice = self.rest.split_to(length);
        if length >= SLICE_BYTES_MIN && length >= self.frame_bytes / 2 {
            return Ok(slice);
        }
        Ok(Bytes::copy_from_slice(&slice))
    }

    /// Reads a length, and that number of bytes as text.
    pub(in crate::transport) fn text(&mut self, bytes_max: usize) -> Result<String, Malformed> {
        let bytes = self.bytes()?;
        if bytes.len() > bytes_max {
            return Err(Malformed::Impossible("a text that is too long"));
        }
        let text = String::from_utf8(bytes.to_vec());
        text.map_err(|_| Malformed::Impossible("a text that is not UTF-8"))
    }

    /// Returns the remaining bytes, as a slice of the frame.
    pub(in crate::transport) fn rest(self) -> Bytes {
        self.rest
    }

    /// Checks that no bytes are left.
    ///
    /// # Errors
    ///
    /// [`Malformed::Trailing`]: there are more bytes.
    pub(in crate::transport) fn end(self) -> Result<(), Malformed> {
        match self.rest.len() {
            0 => Ok(()),
            bytes => Err(Malformed::Trailing(bytes)),
        }
    }
}
