//! The trailer with which the v3 API sends a snapshot file, since etcd's clients insist on it.
//!
//! ```text
//! the file
//! 0x80, then zeros up to a multiple of 512 bytes
//! 32  SHA-256 of everything before
//! ```

use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

use super::chunks::{read_at, read_chunks};

const BLOCK_BYTES: usize = 512;
const PADDING_START: u8 = 0x80;

/// Returns the pieces of a file, followed by the padding and the digest.
pub(crate) fn append_digest(pieces: impl Iterator<Item = Bytes>) -> impl Iterator<Item = Bytes> {
    let (mut sum, mut length) = (Context::new(&SHA256), 0);
    pieces.map(Some).chain([None]).map(move |piece| {
        if let Some(piece) = piece {
            sum.update(&piece);
            length += piece.len();
            return piece;
        }
        let mut trailer = vec![PADDING_START];
        trailer.resize(length_with_digest(length) - SHA256_OUTPUT_LEN - length, 0);
        sum.update(&trailer);
        trailer.extend_from_slice(sum.clone().finish().as_ref());
        trailer.into()
    })
}

/// Returns the length that [`append_digest`] gives a file of this length.
pub(crate) fn length_with_digest(length: usize) -> usize {
    (length + 1).next_multiple_of(BLOCK_BYTES) + SHA256_OUTPUT_LEN
}

/// Returns the length of a file without its trailer; the whole length if it has no valid one.
pub(super) fn length_without_digest(input: &mut (impl Read + Seek)) -> io::Result<u64> {
    const BLOCK: u64 = BLOCK_BYTES as u64;
    const SUM: u64 = SHA256_OUTPUT_LEN as u64;
    let length = input.seek(SeekFrom::End(0))?;
    if length < BLOCK || length % BLOCK != SUM {
        return Ok(length);
    }
    let padded = length - SUM;
    let last = read_at(input, padded - BLOCK..padded)?;
    let end = last.iter().rposition(|byte| *byte != 0);
    let Some(end) = end.filter(|end| last[*end] == PADDING_START) else {
        return Ok(length);
    };
    let mut sum = Context::new(&SHA256);
    for chunk in read_chunks(input, 0..padded) {
        sum.update(&chunk?);
    }
    if sum.finish().as_ref() != read_at(input, padded..length)? {
        return Ok(length);
    }
    Ok(padded - BLOCK + end as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strip_digest(file: &[u8]) -> &[u8] {
        let length = length_without_digest(&mut io::Cursor::new(file)).expect("in memory");
        &file[..usize::try_from(length).expect("a short file")]
    }

    #[test]
    fn only_a_valid_trailer_is_stripped() {
        for length in [0, 1, 32, 511, 512, 544, 600_000] {
            let file = Bytes::from(vec![0; length]);
            let sent: Vec<Bytes> = append_digest([file.clone()].into_iter()).collect();
            let mut sent = sent.concat();
            assert_eq!(sent.len(), length_with_digest(length));
            assert_eq!(sent.len() % 512, 32);
            assert_eq!(strip_digest(&sent), file);
            assert_eq!(strip_digest(&file), file);
            sent[0] ^= 1;
            assert_eq!(strip_digest(&sent), sent);
        }
    }
}
