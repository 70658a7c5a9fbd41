//! The integers and strings of HPACK, the compression of headers in HTTP/2 (RFC 7541). h2 does not export its own.

use std::borrow::Cow;

/// The size of the dynamic table, and the bytes that a field counts besides its name and value.
pub(super) const TABLE_BYTES: usize = 4096;
pub(super) const FIELD_OVERHEAD: usize = 32;

/// The index of the newest entry in the dynamic table.
pub(super) const FIRST_DYNAMIC: usize = 62;

/// The symbols of the canonical Huffman code, by the length of their code, from 1 to 30 bits.
#[rustfmt::skip]
const SYMBOLS: [&[u8]; 30] = [
    b"", b"", b"", b"", b"012aceiost", b" %-./3456789=A_bdfghlmnpru", b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz", b"&*,;XZ",
    b"", b"!\"()?", b"'+|", b"#>", b"\0$@[]~", b"^}", b"<`{",
    b"", b"", b"", b"\x5c\xc3\xd0", b"\x80\x82\x83\xa2\xb8\xc2\xe0\xe2", b"\x99\xa1\xa7\xac\xb0\xb1\xb3\xd1\xd8\xd9\xe3\xe5\xe6",
    b"\x81\x84\x85\x86\x88\x92\x9a\x9c\xa0\xa3\xa4\xa9\xaa\xad\xb2\xb5\xb9\xba\xbb\xbd\xbe\xc4\xc6\xe4\xe8\xe9",
    b"\x01\x87\x89\x8a\x8b\x8c\x8d\x8f\x93\x95\x96\x97\x98\x9b\x9d\x9e\xa5\xa6\xa8\xae\xaf\xb4\xb6\xb7\xbc\xbf\xc5\xe7\xef",
    b"\x09\x8e\x90\x91\x94\x9f\xab\xce\xd7\xe1\xec\xed", b"\xc7\xcf\xea\xeb",
    b"\xc0\xc1\xc8\xc9\xca\xcd\xd2\xd5\xda\xdb\xee\xf0\xf2\xf3\xff",
    b"\xcb\xcc\xd3\xd4\xd6\xdd\xde\xdf\xf1\xf4\xf5\xf6\xf7\xf8\xfa\xfb\xfc\xfd\xfe",
    b"\x02\x03\x04\x05\x06\x07\x08\x0b\x0c\x0e\x0f\x10\x11\x12\x13\x14\x15\x17\x18\x19\x1a\x1b\x1c\x1d\x1e\x1f\x7f\xdc\xf9",
    b"", b"\x0a\x0d\x16",
];

/// A position in a header block.
pub(super) struct Cursor<'a> {
    pub(super) block: &'a [u8],
    pub(super) at: usize,
}

/// A string in a header block.
pub(super) struct Literal<'a> {
    is_huffman: bool,
    bytes: &'a [u8],
}

impl<'a> Cursor<'a> {
    /// Reads an integer that begins in the last `bits` of a byte. Like h2, it takes up to five bytes.
    pub(super) fn read_integer(&mut self, bits: u32) -> Option<usize> {
        let mut next = || {
            self.at += 1;
            self.block.get(self.at - 1).copied().map(usize::from)
        };
        let all = (1 << bits) - 1;
        let mut number = next()? & all;
        if number < all {
            return Some(number);
        }
        for shift in [0, 7, 14, 21] {
            let byte = next()?;
            number += (byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(number);
            }
        }
        None
    }

    pub(super) fn read_string(&mut self) -> Option<Literal<'a>> {
        let is_huffman = *self.block.get(self.at)? >= 0x80;
        let length = self.read_integer(7)?;
        self.at += length;
        let bytes = self.block.get(self.at - length..self.at)?;
        Some(Literal { is_huffman, bytes })
    }
}

impl<'a> Literal<'a> {
    /// Returns the text; none if its code is invalid.
    pub(super) fn decode(&self) -> Option<Cow<'a, [u8]>> {
        if !self.is_huffman {
            return Some(self.bytes.into());
        }
        let mut decoded = Vec::with_capacity(self.bytes.len() * 8 / 5);
        let (mut length, mut offset) = (0, 0);
        for byte in self.bytes {
            for bit in (0..8).rev() {
                let symbols = SYMBOLS.get(length)?;
                // The position among the codes of this length.
                offset = offset << 1 | usize::from(byte >> bit & 1);
                (length, offset) = match symbols.get(offset) {
                    Some(symbol) => {
                        decoded.push(*symbol);
                        (0, 0)
                    }
                    None => (length + 1, offset - symbols.len()),
                };
            }
        }
        // Up to seven bits are padding.
        (length < 8).then_some(decoded.into())
    }
}

/// Appends a string, without the Huffman code.
pub(super) fn write_string(block: &mut Vec<u8>, text: &[u8]) {
    let low_byte = |number: usize| number.to_le_bytes()[0];
    block.push(low_byte(text.len().min(0x7f)));
    if let Some(mut rest) = text.len().checked_sub(0x7f) {
        while rest >= 0x80 {
            block.push(low_byte(rest) | 0x80);
            rest >>= 7;
        }
        block.push(low_byte(rest));
    }
    block.extend_from_slice(text);
}
