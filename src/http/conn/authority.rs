//! The repair of a malformed `:authority`, before hyper resets its stream.
//!
//! etcd's server ignores that header, and its clients rely on it: those of 3.4 send a whole URL for `endpoint status`, and
//! others the path of a unix socket. Only its literal in a header block changes, and the value keeps its length, so both
//! sides' HPACK tables stay in step (RFC 7541).

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use hyper::http::uri::Authority;

const PREFACE_BYTES: usize = 24;
const FRAME_HEAD_BYTES: usize = 9;

/// The length of the longest frame that the server accepts.
const FRAME_BYTES_MAX: usize = 16 << 10;

/// The type of a frame, and its flags for fields that precede the header block.
const HEADERS: u8 = 1;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The length of the longest value that is repaired: its own length then takes one byte.
const VALUE_BYTES_MAX: u8 = 126;

/// The symbols of HPACK's canonical Huffman code, by the length of their code, from 1 to 15 bits.
#[rustfmt::skip]
const SYMBOLS: [&[u8]; 15] = [
    b"", b"", b"", b"", b"012aceiost", b" %-./3456789=A_bdfghlmnpru", b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz", b"&*,;XZ",
    b"", b"!\"()?", b"'+|", b"#>", b"\0$@[]~", b"^}", b"<`{",
];

/// The bytes that a client has sent, and hyper has not read.
pub(super) struct Received {
    bytes: BytesMut,
    /// The start of the first frame that is not examined yet. It may lie beyond the bytes.
    next_frame: usize,
}

/// A position in a header block.
struct Cursor<'a> {
    block: &'a [u8],
    at: usize,
}

impl Received {
    /// Starts at the first byte of a connection.
    pub(super) fn new(early: &[u8]) -> Self {
        Self {
            bytes: early.into(),
            next_frame: PREFACE_BYTES,
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Takes up to `length` bytes; none while a frame of headers is incomplete.
    pub(super) fn take(&mut self, length: usize) -> Bytes {
        while let Some(frame_length) = self.examine_frame() {
            self.next_frame += FRAME_HEAD_BYTES + frame_length;
        }
        let length = length.min(self.next_frame).min(self.bytes.len());
        self.next_frame -= length;
        self.bytes.split_to(length).freeze()
    }

    /// Repairs the next frame if it needs that, and returns the length of its payload; none if more bytes are needed.
    fn examine_frame(&mut self) -> Option<usize> {
        let start = self.next_frame + FRAME_HEAD_BYTES;
        let &[high, middle, low, kind, flags, ..] = self.bytes.get(self.next_frame..start)? else {
            return None;
        };
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if kind != HEADERS || length > FRAME_BYTES_MAX {
            return Some(length);
        }
        let block = self.bytes.get(start..start + length)?;
        let at = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
        let Some((old, new)) = (Cursor { block, at }).find_malformed() else {
            return Some(length);
        };
        let length = length - old.len() + new.len();
        let (before, after) = (
            &self.bytes[..start + old.start],
            &self.bytes[start + old.end..],
        );
        self.bytes = [before, &new, after].concat().as_slice().into();
        let encoded = u32::try_from(length).ok()?.to_be_bytes();
        self.bytes[self.next_frame..][..3].copy_from_slice(&encoded[1..]);
        Some(length)
    }
}

impl Cursor<'_> {
    /// Returns the place of a malformed value of `:authority`, and its replacement. Both include the length.
    fn find_malformed(mut self) -> Option<(Range<usize>, Vec<u8>)> {
        loop {
            let (bits, is_literal) = match self.block.get(self.at)? {
                0x80.. => (7, false),
                0x40.. => (6, true),
                0x20.. => (5, false),
                _ => (4, true),
            };
            // The index of the name in the static table; 0 if the name follows.
            let name = self.read_integer(bits)?;
            if !is_literal {
                continue;
            }
            if name == 0 {
                self.read_string()?;
            }
            let start = self.at;
            let (is_huffman, value) = self.read_string()?;
            if name == 1 {
                let value = &self.block[value];
                let value = if is_huffman {
                    decode_huffman(value)?
                } else {
                    value.to_vec()
                };
                return Some((start..self.at, replace(&value)?));
            }
        }
    }

    fn read_integer(&mut self, bits: u32) -> Option<usize> {
        let mut next = || {
            self.at += 1;
            self.block.get(self.at - 1).copied().map(usize::from)
        };
        let all = (1 << bits) - 1;
        let mut number = next()? & all;
        if number < all {
            return Some(number);
        }
        for shift in [0, 7, 14] {
            let byte = next()?;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    /// Returns whether the string is in the Huffman code, and its place.
    fn read_string(&mut self) -> Option<(bool, Range<usize>)> {
        let is_huffman = *self.block.get(self.at)? >= 0x80;
        let length = self.read_integer(7)?;
        self.at += length;
        (self.at <= self.block.len()).then_some((is_huffman, self.at - length..self.at))
    }
}

/// Returns a string literal of the same length that is a valid authority; none if `value` is one.
fn replace(value: &[u8]) -> Option<Vec<u8>> {
    let length = u8::try_from(value.len())
        .ok()
        .filter(|length| *length <= VALUE_BYTES_MAX)?;
    let is_malformed = Authority::try_from(value).is_err();
    is_malformed.then(|| [vec![length], vec![b'-'; value.len()]].concat())
}

/// Decodes a string; none if it has a rare symbol.
fn decode_huffman(encoded: &[u8]) -> Option<Vec<u8>> {
    let bits = encoded
        .iter()
        .flat_map(|byte| (0..8).rev().map(move |bit| usize::from(byte >> bit & 1)));
    let (mut decoded, mut length, mut offset) = (Vec::new(), 0, 0);
    for bit in bits {
        let symbols = SYMBOLS.get(length)?;
        // The position among the codes of this length.
        offset = offset << 1 | bit;
        (length, offset) = match symbols.get(offset) {
            Some(symbol) => {
                decoded.push(*symbol);
                (0, 0)
            }
            None => (length + 1, offset - symbols.len()),
        };
    }
    // Up to seven bits are padding.
    (length < 8).then_some(decoded)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn connection(authority: &[u8]) -> Vec<u8> {
        let block = [b"\x83\x00\x01a\x01/\x41", authority, b"\xbe"].concat();
        let length = u8::try_from(block.len()).expect("short");
        let headers = [&[0, 0, length, HEADERS, 4, 0, 0, 0, 1], &block[..]].concat();
        let data = b"\0\0\x03\0\0\0\0\0\x01\x41\x01/";
        [&[b'P'; PREFACE_BYTES][..], &headers, data, &headers].concat()
    }

    fn pass(bytes: &[u8], step: usize) -> Vec<u8> {
        let (mut received, mut passed) = (Received::new(&[]), Vec::new());
        for piece in bytes.chunks(step) {
            received.push(piece);
            passed.extend(received.take(7));
        }
        passed.extend(received.take(usize::MAX));
        passed
    }

    proptest! {
        /// The strings are the examples of RFC 7541: `www.example.com` and `https://www.example.com`.
        #[test]
        fn only_a_malformed_authority_changes(step in 1_usize..80) {
            let valid = connection(b"\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff");
            prop_assert_eq!(pass(&valid, step), valid);
            let url = connection(b"\x91\x9d\x29\xad\x17\x18\x63\xc7\x8f\x0b\x97\xc8\xe9\xae\x82\xae\x43\xd3");
            prop_assert_eq!(pass(&url, step), connection(b"\x17-----------------------"));
            prop_assert_eq!(pass(&connection(b"\x02/s"), step), connection(b"\x02--"));
        }

        #[test]
        fn no_bytes_panic(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            prop_assert!(pass(&connection(&bytes), 50).len() > bytes.len());
        }
    }
}
