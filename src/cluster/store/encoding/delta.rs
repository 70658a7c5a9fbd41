//! Describes a JSON document by its difference from an earlier version.
//!
//! A delta is applied to bytes, so members of different releases restore the same document from it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::binary::{Malformed, Reader, put_bytes, put_length};
use super::hash;

/// The maximum size of the documents that the deltas of one log entry describe. Without it, a small
/// entry could exhaust the memory.
pub(crate) const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// A document, as new text and ranges of its earlier version, the base.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    base_hash: u64,
    pieces: Vec<Piece>,
}

/// New text, followed by a range of the base. Either may be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Piece {
    text: String,
    copied: Range<usize>,
}

impl Delta {
    /// Compares the fields of two documents. Returns `None` if `new` is too large.
    pub(crate) fn between(base: &str, new: &str) -> Option<Self> {
        if new.len() > EXPANDED_BYTES_MAX {
            return None;
        }

        let mut offsets = BTreeMap::new();
        let mut offset = 0;
        for field in split_fields(base) {
            offsets.entry(field).or_insert(offset);
            offset += field.len();
        }

        let mut pieces = Vec::new();
        let mut piece = Piece::default();
        for field in split_fields(new) {
            if !piece.copied.is_empty() {
                if base[piece.copied.end..].starts_with(field) {
                    piece.copied.end += field.len();
                    continue;
                }
                pieces.push(std::mem::take(&mut piece));
            }

            match offsets.get(field) {
                Some(&start) => piece.copied = start..start + field.len(),
                None => piece.text.push_str(field),
            }
        }
        pieces.push(piece);

        Some(Self {
            base_hash: hash::bytes(base.as_bytes()),
            pieces,
        })
    }

    /// Returns whether the pieces take less space than the `new` document that they describe.
    pub(crate) fn is_worthwhile(&self, new: &str) -> bool {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        bytes.len() - size_of_val(&self.base_hash) < new.len()
    }

    /// Returns the new document, or `None` if the delta does not fit `base`.
    pub(crate) fn apply_to(&self, base: &str) -> Option<String> {
        if hash::bytes(base.as_bytes()) != self.base_hash {
            return None;
        }

        let mut document = String::with_capacity(base.len());
        for Piece { text, copied } in &self.pieces {
            document.push_str(text);
            document.push_str(base.get(copied.clone())?);
            if document.len() > EXPANDED_BYTES_MAX {
                return None;
            }
        }
        Some(document)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.base_hash.to_le_bytes());
        put_length(out, self.pieces.len());
        for Piece { text, copied } in &self.pieces {
            put_bytes(out, text.as_bytes());
            put_length(out, copied.start);
            put_length(out, copied.end);
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let base_hash = reader.fixed()?;
        let mut pieces = Vec::new();
        for _ in 0..reader.length()? {
            pieces.push(Piece {
                text: reader.text()?.to_owned(),
                copied: reader.length()?..reader.length()?,
            });
        }
        Ok(Self { base_hash, pieces })
    }
}

/// Splits JSON roughly into fields. A split inside a string affects only the size of a delta.
fn split_fields(document: &str) -> impl Iterator<Item = &str> {
    document.split_inclusive([',', '{', '}'])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_delta_restores_any_text(base in "[aä,{}]{0,40}", new in "[aä,{}]{0,40}") {
            let mut bytes = Vec::new();
            Delta::between(&base, &new).expect("a small text").encode(&mut bytes);

            let delta = Delta::decode(&mut Reader::new(&bytes)).expect("a valid delta");
            prop_assert_eq!(delta.apply_to(&base), Some(new));
        }
    }

    #[test]
    fn a_delta_with_a_bad_range_or_a_huge_result_is_refused() {
        let base = "ä".repeat(512);
        let is_applied = |start, end, count| {
            let piece = Piece {
                text: String::new(),
                copied: start..end,
            };
            let delta = Delta {
                base_hash: hash::bytes(base.as_bytes()),
                pieces: vec![piece; count],
            };
            delta.apply_to(&base).is_some()
        };

        assert!(is_applied(0, 1024, 4096));
        assert!(!is_applied(0, 1024, 4097));
        assert!(!is_applied(0, 1026, 1));
        assert!(!is_applied(0, 1, 1));
        assert!(!is_applied(4, 2, 1));
    }
}
