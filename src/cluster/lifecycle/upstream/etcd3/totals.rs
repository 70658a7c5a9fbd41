//! The figures that etcd's `snapshot status` and `hashkv` print.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Seek, SeekFrom};

use bytes::Bytes;
use prost::Message;
use ring::digest::SHA256_OUTPUT_LEN;

use super::bolt::Bolt;
use super::buckets::{Buckets, decode_revision, to_excerpt};
use super::{BLOCK_BYTES, Error, KeyValue, verify_checksum};

/// A summary of all buckets of a database.
#[derive(Default)]
pub struct Totals {
    /// The CRC-32C of the names, keys and values.
    pub hash: u32,
    /// The revision of the last version of a key.
    pub revision: i64,
    /// The number of keys that exist at that revision.
    pub keys: u64,
    pub bytes: u64,
    /// The storage version; empty before etcd 3.6.
    pub version: String,
}

/// A hash of the keys up to a revision.
pub struct KeysHash {
    pub hash: u32,
    pub revision: i64,
    /// The revision of the last compaction; -1 if there was none.
    pub compacted: i64,
}

/// The reason why the keys cannot be hashed, in etcd's words.
#[derive(Debug, thiserror::Error)]
pub enum HashError {
    #[error(transparent)]
    Database(#[from] Error),
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    #[error("mvcc: required revision is a future revision")]
    FutureRevision,
}

/// The keys that exist after the entries of the bucket `key` so far, each with the name of its last entry.
#[derive(Default)]
struct LiveKeys(BTreeMap<Bytes, Vec<u8>>);

impl LiveKeys {
    fn apply(&mut self, name: &[u8], value: &[u8], offset: u64) -> Result<(), Error> {
        let version = KeyValue::decode(value);
        let version = version.map_err(|_| Error::damaged("a key is malformed", offset))?;
        if split_name(name, offset)?.1 {
            self.0.remove(&version.key);
        } else {
            self.0.insert(version.key, name.to_vec());
        }
        Ok(())
    }
}

/// Returns the revision in the name of an entry of the bucket `key`, and whether that entry is a deletion.
fn split_name(name: &[u8], offset: u64) -> Result<(i64, bool), Error> {
    let deletion = name.strip_suffix(b"t").filter(|_| name.len() == 18);
    let revision = decode_revision(deletion.unwrap_or(name), offset)?;
    Ok((revision, deletion.is_some()))
}

/// Opens a snapshot, or a copy of `member/snap/db`.
fn open<R: Read + Seek>(mut input: R) -> Result<Bolt<R>, Error> {
    let mut length = input.seek(SeekFrom::End(0))?;
    if length % BLOCK_BYTES == SHA256_OUTPUT_LEN as u64 {
        length = verify_checksum(&mut input)?;
    }
    Bolt::open(input, length)
}

/// Reads a snapshot, or a copy of `member/snap/db`.
///
/// # Errors
///
/// [`Error`].
pub fn read_totals(input: impl Read + Seek) -> Result<Totals, Error> {
    let mut bolt = open(input)?;
    let mut totals = Totals {
        bytes: bolt.size(),
        ..Totals::default()
    };
    let (mut length, mut live) = (totals.bytes, LiveKeys::default());

    let mut buckets = bolt.walk(&bolt.root())?;
    while let Some(named) = bolt.next(&mut buckets)? {
        totals.hash = crc32c::crc32c_append(totals.hash, &named.key);
        let bucket = bolt.open_bucket(&named)?;
        let mut entries = bolt.walk(&bucket)?;
        while let Some(entry) = bolt.next(&mut entries)? {
            // Buckets that share pages would take quadratic time.
            let size = entry.key.len() as u64 + (entry.value.end - entry.value.start) + 1;
            let overlap = Error::damaged("buckets overlap", entry.value.start);
            length = length.checked_sub(size).ok_or(overlap)?;

            let (offset, value) = (entry.value.start, bolt.read(entry.value)?);
            totals.hash = crc32c::crc32c_append(totals.hash, &entry.key);
            totals.hash = crc32c::crc32c_append(totals.hash, &value);
            if named.key == b"key" {
                totals.revision = split_name(&entry.key, offset)?.0;
                live.apply(&entry.key, &value, offset)?;
            } else if named.key == b"meta" && entry.key == b"storageVersion" {
                totals.version = to_excerpt(&value);
            }
        }
    }

    totals.keys = live.0.len() as u64;
    Ok(totals)
}

/// Returns the hash that a member of etcd 3.7 reports for this database. Without a `revision`, it covers all keys.
///
/// # Errors
///
/// [`HashError`].
pub fn hash_keys(input: impl Read + Seek, revision: Option<i64>) -> Result<KeysHash, HashError> {
    let mut buckets = Buckets::open(open(input)?)?;
    let [scheduled, finished] = buckets.read_compaction()?;
    let compacted = scheduled.max(finished);

    let (mut last, mut live) = (compacted.max(1), LiveKeys::default());
    buckets.visit("key", |bolt, entry| {
        let offset = entry.value.start;
        let (written, _) = split_name(&entry.key, offset)?;
        last = last.max(written);
        if revision.is_none_or(|revision| written <= revision) {
            live.apply(&entry.key, &bolt.read(entry.value)?, offset)?;
        }
        Ok(())
    })?;

    let revision = revision.unwrap_or(last);
    if revision < compacted {
        return Err(HashError::Compacted);
    }
    if revision > last {
        return Err(HashError::FutureRevision);
    }

    // Up to the compaction, only the versions that are still current count, because a member may not have removed the
    // others yet. If no key exists, etcd counts all that remain, except the deletions of the compacted revision.
    let current = BTreeSet::from_iter(live.0.into_values());
    let mut hash = crc32c::crc32c(b"key");
    buckets.visit("key", |bolt, entry| {
        let (written, is_deletion) = split_name(&entry.key, entry.value.start)?;
        let is_kept = if current.is_empty() {
            written != compacted || !is_deletion
        } else {
            written > compacted || current.contains(&entry.key)
        };
        if is_kept && written <= revision {
            hash = crc32c::crc32c_append(hash, &entry.key);
            hash = crc32c::crc32c_append(hash, &bolt.read(entry.value)?);
        }
        Ok(())
    })?;
    Ok(KeysHash {
        hash,
        revision,
        compacted,
    })
}
