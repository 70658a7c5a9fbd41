//! A whole snapshot file in memory, or on its way to another host: the same bytes as [`snapshot`](super)
//! writes.

use bytes::Bytes;

use super::{MAGIC, SNAPSHOT_VERSION, TRAILER_LENGTH, put_head};
use crate::wal::codec::{Fields, put_u32, put_u64};
use crate::wal::log::entry::SnapshotMeta;

/// An error in a snapshot file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSnapshot {
    /// They do not begin like one.
    #[error("not a snapshot file of oxetcd")]
    NotASnapshot,
    /// A later version of this format.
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

/// The file of a snapshot, in pieces.
pub fn encode_snapshot(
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
    let mut fields = Fields::new(file);
    if fields.bytes(MAGIC.len()) != Some(&MAGIC) {
        return Err(InvalidSnapshot::NotASnapshot);
    }
    let short = InvalidSnapshot::WrongLength;
    let version = fields.u32().ok_or(short)?;
    if version > SNAPSHOT_VERSION {
        return Err(InvalidSnapshot::Newer(version));
    }
    let meta_bytes = fields.u32().ok_or(short)? as usize;
    let meta = fields.bytes(meta_bytes).ok_or(short)?;
    let image_start = MAGIC.len() + 8 + meta_bytes;
    let trailer_start = file.len().checked_sub(TRAILER_LENGTH).ok_or(short)?;
    let image = file.get(image_start..trailer_start).ok_or(short)?;
    let mut trailer = Fields::new(&file[trailer_start..]);
    if trailer.u64() != Some(image.len() as u64) {
        return Err(short);
    }
    if trailer.u32() != Some(crc32c::crc32c(&file[..file.len() - 4])) {
        return Err(InvalidSnapshot::Damaged);
    }
    let meta = Fields::new(meta).snapshot_meta();
    Ok((meta.ok_or(InvalidSnapshot::Damaged)?, image))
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
