//! A snapshot file outside a data directory, such as a backup: the same bytes as [`snapshot`](super) writes.

use std::io::{self, Cursor, Read, Seek};

use bytes::Bytes;

use super::chunks::{read_at, read_chunks};
use super::digest::length_without_digest;
use super::{
    FIXED_BYTES, MAGIC, META_BYTES_MAX, SNAPSHOT_VERSION, TRAILER_BYTES, TRAILER_LENGTH, put_head,
};
use crate::wal::codec::{Fields, put_u32, put_u64};
use crate::wal::log::entry::SnapshotMeta;

/// An error in a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSnapshot {
    /// They do not begin like one.
    #[error("not a snapshot file of oxetcd, or its beginning is damaged")]
    NotASnapshot,
    /// An intact file with a later version of this format.
    #[error(
        "written by a later version of oxetcd (format {0}, this version reads {SNAPSHOT_VERSION})"
    )]
    Newer(u32),
    /// They end too early, or more follows.
    #[error("the file is incomplete")]
    WrongLength,
    /// They are not those that were written.
    #[error("the file is damaged: its checksum is wrong")]
    Damaged,
}

/// An error in reading a snapshot file, or one of the consumer of its image.
#[derive(Debug, thiserror::Error)]
pub enum ReadError<E> {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Invalid(#[from] InvalidSnapshot),
    #[error("{0}")]
    Image(E),
}

/// The file of a snapshot, in pieces.
pub(crate) fn encode_snapshot(
    meta: &SnapshotMeta,
    image: impl Iterator<Item = Bytes>,
) -> impl Iterator<Item = Bytes> {
    let mut head = Vec::new();
    put_head(&mut head, meta);
    let (mut sum, mut image_bytes) = (crc32c::crc32c(&head), 0);
    let mut image = Some(image);
    let rest = std::iter::from_fn(move || match image.as_mut()?.next() {
        Some(piece) => {
            sum = crc32c::crc32c_append(sum, &piece);
            image_bytes += piece.len() as u64;
            Some(piece)
        }
        None => {
            image = None;
            let mut trailer = Vec::new();
            put_u64(&mut trailer, image_bytes);
            let sum = crc32c::crc32c_append(sum, &trailer);
            put_u32(&mut trailer, sum);
            Some(trailer.into())
        }
    });
    std::iter::once(Bytes::from(head)).chain(rest)
}

/// The metadata and the image of a snapshot file, after a check of all of it.
///
/// # Errors
///
/// [`InvalidSnapshot`].
pub fn decode_snapshot(file: &[u8]) -> Result<(SnapshotMeta, &[u8]), InvalidSnapshot> {
    match check::<!>(&mut Cursor::new(file), file.len() as u64) {
        Ok((meta, start)) => Ok((meta, &file[start..file.len() - TRAILER_LENGTH])),
        Err(ReadError::Invalid(error)) => Err(error),
        Err(ReadError::Io(_)) => Err(InvalidSnapshot::WrongLength),
    }
}

/// Checks a whole file, with or without a [digest](super::digest), and then passes its image to `feed` in chunks. Returns its
/// metadata.
///
/// # Errors
///
/// [`ReadError`].
pub fn read_snapshot<E>(
    input: &mut (impl Read + Seek),
    mut feed: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<SnapshotMeta, ReadError<E>> {
    let length = length_without_digest(input)?;
    let (meta, start) = check::<E>(input, length)?;
    for chunk in read_chunks(input, start as u64..length - TRAILER_BYTES) {
        feed(&chunk?).map_err(ReadError::Image)?;
    }
    Ok(meta)
}

/// Reads the metadata of a file of any version, without checking the rest. Returns none for another kind of file.
///
/// # Errors
///
/// The file cannot be read.
pub fn peek_snapshot(input: impl Read) -> io::Result<Option<SnapshotMeta>> {
    let mut head = Vec::new();
    let length = (FIXED_BYTES + META_BYTES_MAX) as u64;
    input.take(length).read_to_end(&mut head)?;

    if !head.starts_with(&MAGIC) {
        return Ok(None);
    }
    let meta = head.get(FIXED_BYTES..);
    Ok(meta.and_then(|meta| Fields::new(meta).snapshot_meta()))
}

/// Checks the file in the first `length` bytes of `input`. Returns its metadata, and the offset of its image.
fn check<E>(
    input: &mut (impl Read + Seek),
    length: u64,
) -> Result<(SnapshotMeta, usize), ReadError<E>> {
    let head = read_at(input, 0..length.min((FIXED_BYTES + META_BYTES_MAX) as u64))?;
    let mut fields = Fields::new(&head);
    if fields.bytes(MAGIC.len()) != Some(&MAGIC) {
        return Err(InvalidSnapshot::NotASnapshot.into());
    }
    let short = InvalidSnapshot::WrongLength;
    let version = fields.u32().ok_or(short)?;
    let meta_bytes = fields.u32().ok_or(short)? as usize;
    let meta = fields.bytes(meta_bytes).ok_or(short)?;
    let start = FIXED_BYTES + meta_bytes;
    let image_bytes = length.checked_sub(start as u64 + TRAILER_BYTES);
    let image_bytes = image_bytes.ok_or(short)?;
    let trailer = read_at(input, length - TRAILER_BYTES..length)?;
    let mut trailer = Fields::new(&trailer);
    if trailer.u64() != Some(image_bytes) {
        return Err(short.into());
    }
    let mut sum = 0;
    for chunk in read_chunks(input, 0..length - 4) {
        sum = crc32c::crc32c_append(sum, &chunk?);
    }
    if trailer.u32() != Some(sum) {
        return Err(InvalidSnapshot::Damaged.into());
    }
    // All versions have this layout, so a later one is known to be intact.
    if version > SNAPSHOT_VERSION {
        return Err(InvalidSnapshot::Newer(version).into());
    }
    let meta = Fields::new(meta).snapshot_meta();
    Ok((meta.ok_or(InvalidSnapshot::Damaged)?, start))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::{Disk, LogOptions, RealDisk, Wal, write_snapshot};

    fn meta() -> SnapshotMeta {
        SnapshotMeta {
            index: 7,
            term: 2,
            ..SnapshotMeta::default()
        }
    }

    fn image() -> impl Iterator<Item = Bytes> {
        ["one", "", "two"].into_iter().map(Bytes::from)
    }

    #[test]
    fn it_is_the_file_that_is_written_to_disk() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = RealDisk::new(directory.path());
        Wal::create(&disk, LogOptions::new(1)).expect("created");
        write_snapshot(&disk, &meta(), image()).expect("written");
        let name = disk.list("snap").expect("a folder").remove(0);
        let written = std::fs::read(directory.path().join("snap").join(name)).expect("a file");
        let encoded: Vec<u8> = encode_snapshot(&meta(), image()).flatten().collect();
        assert_eq!(encoded, written);
        assert_eq!(decode_snapshot(&written), Ok((meta(), &b"onetwo"[..])));
    }

    #[test]
    fn no_change_goes_unnoticed() {
        let file: Vec<u8> = encode_snapshot(&meta(), image()).flatten().collect();
        for at in 0..file.len() {
            let mut changed = file.clone();
            changed[at] ^= 1;
            assert!(decode_snapshot(&changed).is_err(), "byte {at}");
            assert!(decode_snapshot(&file[..at]).is_err(), "{at} bytes");
        }
    }
}
