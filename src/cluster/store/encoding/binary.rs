//! Reads and writes the primitive types of log entries and snapshots.
//!
//! Numbers are unsigned LEB128 varints: seven bits per byte, lowest bits first, with the top bit
//! set in all bytes but the last. Byte strings and text are prefixed with their length.

use bytes::Bytes;

use oxetcd_base::cluster::MemberId;

use crate::Path;

/// An error for binary data that cannot be decoded, such as truncated input or an unknown type tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

pub(crate) const SHORT: Malformed = Malformed("truncated");

/// Appends a number as an unsigned LEB128 varint.
pub(crate) fn put_number(out: &mut Vec<u8>, mut number: u64) {
    loop {
        let [low, ..] = number.to_le_bytes();
        number >>= 7;
        if number == 0 {
            out.push(low & 0x7f);
            return;
        }
        out.push(low | 0x80);
    }
}

/// Appends a length or an item count as a varint.
pub(crate) fn put_length(out: &mut Vec<u8>, length: usize) {
    put_number(out, length as u64);
}

pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_length(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends a v2 key as a length-prefixed string.
pub(crate) fn put_path(out: &mut Vec<u8>, path: &Path) {
    put_bytes(out, path.text().as_bytes());
}

pub(crate) fn put_member_id(out: &mut Vec<u8>, id: MemberId) {
    out.extend_from_slice(&id.get().to_le_bytes());
}

/// A cursor over a byte slice, which decodes what the `put_*` functions wrote.
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The whole input buffer, if decoded values should be slices of it rather than copies.
    shared: Option<&'a Bytes>,
}

impl<'a> Reader<'a> {
    /// Creates a reader that copies decoded values out of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self::within(bytes, None)
    }

    /// Creates a zero-copy reader. Each decoded [value](Reader::value) is a slice of `bytes`, and
    /// keeps the whole buffer in memory.
    pub(crate) fn sharing(bytes: &'a Bytes) -> Self {
        Self::within(bytes, Some(bytes))
    }

    /// Creates a reader that is zero-copy if `shared` is given, of which `bytes` must then be a part.
    pub(crate) fn within(bytes: &'a [u8], shared: Option<&'a Bytes>) -> Self {
        Self {
            rest: bytes,
            shared,
        }
    }

    /// Returns the unread bytes, without consuming them.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub fn left(&self) -> usize {
        self.rest.len()
    }

    /// Fails if any input remains unread.
    pub(crate) fn end(self) -> Result<(), Malformed> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(Malformed("bytes after the end"))
        }
    }

    pub fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or(SHORT)?;
        self.rest = rest;
        Ok(taken)
    }

    pub fn byte(&mut self) -> Result<u8, Malformed> {
        let (&byte, rest) = self.rest.split_first().ok_or(SHORT)?;
        self.rest = rest;
        Ok(byte)
    }

    /// Reads one byte as a boolean. Fails unless the byte is 0 or 1.
    pub fn flag(&mut self) -> Result<bool, Malformed> {
        bool::try_from(self.byte()?).map_err(|_| Malformed("a flag is neither 0 nor 1"))
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(SHORT)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a fixed-width, little-endian `u64`.
    pub fn fixed(&mut self) -> Result<u64, Malformed> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads a varint. Fails if it overflows `u64` or uses more bytes than necessary.
    pub fn number(&mut self) -> Result<u64, Malformed> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if (bits << shift) >> shift != bits || (byte == 0 && shift > 0) {
                return Err(Malformed("a number is too large or too long"));
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(Malformed("a number is too large or too long"))
    }

    /// Reads a length or an item count. The input may be corrupt, so the caller must validate the
    /// result before using it as an allocation size.
    pub fn length(&mut self) -> Result<usize, Malformed> {
        usize::try_from(self.number()?).map_err(|_| SHORT)
    }

    /// Reads a length-prefixed byte string without copying it.
    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.length()?;
        self.take(length)
    }

    /// Reads a length-prefixed byte string. Copies the bytes unless the reader is zero-copy.
    pub(crate) fn value(&mut self) -> Result<Bytes, Malformed> {
        let value = self.bytes()?;
        Ok(self.keep(value))
    }

    /// Turns a result of [`bytes`](Reader::bytes) into one of [`value`](Reader::value).
    pub(crate) fn keep(&self, value: &[u8]) -> Bytes {
        match self.shared {
            Some(all) => all.slice_ref(value),
            None => Bytes::copy_from_slice(value),
        }
    }

    /// Reads a length-prefixed UTF-8 string.
    pub fn text(&mut self) -> Result<&'a str, Malformed> {
        std::str::from_utf8(self.bytes()?).map_err(|_| Malformed("a string is not UTF-8"))
    }

    /// Reads a v2 key. Fails unless it is a valid path that is already normalized.
    pub(crate) fn path(&mut self) -> Result<Path, Malformed> {
        let text = self.text()?;
        match Path::parse(text) {
            Ok(path) if path.text() == text => Ok(path),
            Ok(_) | Err(_) => Err(Malformed("a key is not normalized, or too long")),
        }
    }

    pub fn member_id(&mut self) -> Result<MemberId, Malformed> {
        MemberId::new(self.fixed()?).ok_or(Malformed("a member's id is zero"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn numbers_return(number: u64) {
            for number in [number, number >> 32, number >> 57, u64::MAX, 0] {
                let mut out = Vec::new();
                put_number(&mut out, number);
                let mut reader = Reader::new(&out);
                prop_assert_eq!(reader.number(), Ok(number));
                prop_assert_eq!(reader.end(), Ok(()));
            }
        }

        #[test]
        fn a_number_has_one_form(bytes in prop::collection::vec(any::<u8>(), 0..12)) {
            let mut reader = Reader::new(&bytes);
            if let Ok(number) = reader.number() {
                let mut out = Vec::new();
                put_number(&mut out, number);
                prop_assert_eq!(&bytes[..out.len()], &out[..]);
            }
        }
    }
}
