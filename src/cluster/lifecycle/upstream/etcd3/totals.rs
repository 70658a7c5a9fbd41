//! The figures that etcd's `snapshot status` prints.

use std::io::{Read, Seek, SeekFrom};

use ring::digest::SHA256_OUTPUT_LEN;

use super::bolt::Bolt;
use super::{BLOCK_BYTES, Error, verify_checksum};

/// A summary of all buckets of a database.
#[derive(Default)]
pub struct Totals {
    /// The CRC-32C of the names, keys and values.
    pub hash: u32,
    /// The revision of the last version of a key.
    pub revision: i64,
    pub entries: u64,
    pub bytes: u64,
}

/// Reads a snapshot, or a copy of `member/snap/db`.
///
/// # Errors
///
/// [`Error`].
pub fn read_totals(mut input: impl Read + Seek) -> Result<Totals, Error> {
    let mut length = input.seek(SeekFrom::End(0))?;
    if length % BLOCK_BYTES == SHA256_OUTPUT_LEN as u64 {
        length = verify_checksum(&mut input)?;
    }
    let mut bolt = Bolt::open(input, length)?;
    let mut totals = Totals {
        bytes: bolt.size(),
        ..Totals::default()
    };
    length = totals.bytes;
    let mut buckets = bolt.walk(&bolt.root())?;
    while let Some(named) = bolt.next(&mut buckets)? {
        totals.hash = crc32c::crc32c_append(totals.hash, &named.key);
        let bucket = bolt.open_bucket(&named)?;
        let mut entries = bolt.walk(&bucket)?;
        while let Some(entry) = bolt.next(&mut entries)? {
            if let (b"key", Some(revision)) = (&named.key[..], entry.key.first_chunk()) {
                totals.revision = i64::from_be_bytes(*revision);
            }
            // Buckets that share pages would take quadratic time.
            let size = entry.key.len() as u64 + (entry.value.end - entry.value.start) + 1;
            let overlap = Error::damaged("buckets overlap", entry.value.start);
            length = length.checked_sub(size).ok_or(overlap)?;
            totals.hash = crc32c::crc32c_append(totals.hash, &entry.key);
            totals.hash = crc32c::crc32c_append(totals.hash, &bolt.read(entry.value)?);
            totals.entries += 1;
        }
    }
    Ok(totals)
}
