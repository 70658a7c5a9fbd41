//! The files of etcd 3.4 to 3.7: the database `member/snap/db`, a snapshot, which is that file with its SHA-256, and the
//! log. They are only read.
//!
//! `bolt` has the format of the database, `buckets` and `access` what etcd keeps in it, `history` the choice of old versions,
//! and `log` the log. They use no other module, so that `tests/fuzz` can include them.

pub(crate) mod access;
mod bolt;
mod buckets;
mod history;
pub mod log;
mod totals;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Seek, SeekFrom};

use bytes::Bytes;
use prost::Message;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

use self::access::Access;
use self::bolt::Bolt;
use self::buckets::Buckets;
pub use self::totals::{HashError, KeysHash, Totals, hash_keys, read_totals};

/// A size of which that of every database is a multiple.
const BLOCK_BYTES: u64 = 512;

/// The latest version of etcd whose data is read.
pub(crate) const VERSION_MAX: (u32, u32) = (3, 7);

/// The state in a database, with the newest part of its history.
#[derive(Debug)]
pub struct Database {
    /// The index of the last entry of the log that it contains.
    pub(crate) applied: u64,
    pub revision: i64,
    /// The revision of the last compaction; -1 if there was none.
    pub compacted: i64,
    /// The first revision that `versions` can serve: `compacted`, or a later one.
    pub oldest: i64,
    /// The versions that were current at `oldest`, and all changes from there on, in the order in which they were written.
    pub versions: Vec<KeyValue>,
    /// The ids of the members, including the removed ones.
    pub(crate) member_ids: BTreeSet<u64>,
    /// The granted TTL in seconds, by the id of the lease.
    pub leases: BTreeMap<i64, i64>,
    pub(crate) origin: Origin,
}

/// A version of a key (`mvccpb.KeyValue`). A tombstone has only `key` and `mod_revision`.
#[derive(Message)]
pub struct KeyValue {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(int64, tag = "2")]
    pub create_revision: i64,
    #[prost(int64, tag = "3")]
    pub mod_revision: i64,
    #[prost(int64, tag = "4")]
    pub version: i64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) value: Bytes,
    #[prost(int64, tag = "6")]
    pub lease: i64,
}

/// The kind of alarm by which etcd refuses new data.
pub(crate) const NOSPACE: i32 = 1;

/// The kind of alarm by which etcd marks a member whose data differs.
pub const CORRUPT: i32 = 2;

/// The content of a database besides its keys and leases.
#[derive(Debug)]
pub struct Origin {
    /// The cluster version, such as `3.5`; none if the cluster had not agreed on one.
    pub version: Option<String>,
    pub access: Access,
    /// The kind of each active alarm, and the id of its member.
    pub(crate) alarms: BTreeSet<(i32, u64)>,
    /// The keys whose lease does not exist. They never expire in etcd, and have no lease here.
    pub orphans: Vec<Vec<u8>>,
}

impl Origin {
    /// Returns the ids of the members that have an alarm of this kind.
    pub fn list_alarmed(&self, kind: i32) -> impl Iterator<Item = u64> {
        let alarms = self.alarms.range((kind, 0)..=(kind, u64::MAX));
        alarms.map(|(_, member)| *member)
    }
}

/// The reason why a database cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    /// A snapshot does not end with a checksum.
    #[error(
        "a database of etcd without the checksum of a snapshot: it is truncated, or a copy of member/snap/db, which can lack \
         the last writes; save a snapshot of the running etcd with etcd's own 'etcdctl snapshot save'"
    )]
    NoChecksum,
    /// The checksum of a snapshot is wrong.
    #[error("a damaged snapshot of etcd: its SHA-256 is wrong; use another copy, or save it again")]
    WrongChecksum,
    /// The content is not valid.
    #[error("a damaged database of etcd: {what} at byte {offset}")]
    Damaged {
        /// The defect.
        what: &'static str,
        /// Its place in the file.
        offset: u64,
    },
    /// Another version or another program wrote it.
    #[error(
        "not a database of etcd 3.4 to 3.7: it has {0}; start the etcd that wrote it, and move its keys with 'etcdctl export' \
         and 'etcdctl import'"
    )]
    Unsupported(String),
    /// It has this version, which is after [`VERSION_MAX`].
    #[error(
        "the data has the version {0:?}, and etcd 3.7 is the latest that is read; while etcd runs on it, run etcd's own 'etcdctl \
         downgrade enable 3.7' (from 3.8; downgrade a later one to 3.8 first), wait until 'etcdctl endpoint status' shows the \
         storage version 3.7 for every member, and then switch or save a new snapshot"
    )]
    TooNew(String),
}

impl Error {
    const fn damaged(what: &'static str, offset: u64) -> Self {
        Self::Damaged { what, offset }
    }
}

impl Database {
    /// Reads a snapshot, without its history. Besides the result, it holds one value in memory, and the names of the keys that existed at one time.
    ///
    /// # Errors
    ///
    /// [`Error`].
    pub fn read_snapshot(mut input: impl Read + Seek) -> Result<Self, Error> {
        let length = verify_checksum(&mut input)?;
        Buckets::open(Bolt::open(input, length)?)?.read(0)
    }

    /// Reads the file `member/snap/db` in the same way.
    ///
    /// # Errors
    ///
    /// [`Error`], except those of the checksum.
    pub(crate) fn read(input: impl Read + Seek) -> Result<Self, Error> {
        Self::read_with_history(input, 0)
    }

    /// Reads that file with up to `history_bytes` of its newest old versions.
    ///
    /// # Errors
    ///
    /// As for [`Self::read`].
    pub fn read_with_history(
        mut input: impl Read + Seek,
        history_bytes: u64,
    ) -> Result<Self, Error> {
        let length = input.seek(SeekFrom::End(0))?;
        Buckets::open(Bolt::open(input, length)?)?.read(history_bytes)
    }

    /// Reads that file while etcd may write to it, without the history. Returns none if etcd may have overwritten a page before
    /// it was read.
    ///
    /// Between compactions, etcd only appends to the bucket `key`. So all other pages are copied between two transactions, and
    /// the rest can take any time.
    ///
    /// # Errors
    ///
    /// As for [`Self::read`].
    pub(crate) fn read_live(file: impl Read + Seek + Copy) -> Result<Option<Self>, Error> {
        let Some((first, mut before)) = pin(file)? else {
            return Ok(None);
        };
        let compaction @ [scheduled, finished] = before.read_compaction()?;
        let database = before.read(0);
        let Some((last, mut after)) = pin(file)? else {
            return Ok(None);
        };
        let is_intact =
            first == last || scheduled <= finished && after.read_compaction()? == compaction;
        is_intact.then_some(database).transpose()
    }
}

/// Returns the last transaction, with a copy of the pages that appending can replace; none if etcd has committed meanwhile.
fn pin<R: Read + Seek + Copy>(mut file: R) -> Result<Option<(u64, Buckets<R>)>, Error> {
    let mut open = || Bolt::open(file, file.seek(SeekFrom::End(0))?);
    let transaction = open()?.transaction();
    let pinned = open().and_then(Buckets::open).and_then(Buckets::pin);
    if open()?.transaction() != transaction {
        return Ok(None);
    }
    Ok(Some((transaction, pinned?)))
}

/// Returns the major and minor number of a version of etcd.
pub(crate) fn parse_version(text: &str) -> Option<(u32, u32)> {
    let mut numbers = text.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Returns whether a file begins like a database. It is rewound afterwards.
///
/// # Errors
///
/// The file cannot be read.
pub fn is_database(mut input: impl Read + Seek) -> io::Result<bool> {
    let mut head = Vec::new();
    input.by_ref().take(BLOCK_BYTES).read_to_end(&mut head)?;
    input.rewind()?;
    Ok(bolt::has_magic(&head))
}

/// Returns whether the file `member/snap/db` has a version of any key.
///
/// # Errors
///
/// [`Error::Unreadable`], [`Error::Damaged`] and [`Error::Unsupported`].
pub fn has_keys(mut input: impl Read + Seek) -> Result<bool, Error> {
    let length = input.seek(SeekFrom::End(0))?;
    Buckets::open(Bolt::open(input, length)?)?.has_keys()
}

/// Verifies the SHA-256 at the end of a snapshot. Returns the length before it.
pub fn verify_checksum(input: &mut (impl Read + Seek)) -> Result<u64, Error> {
    let total = input.seek(SeekFrom::End(0))?;
    if total % BLOCK_BYTES != SHA256_OUTPUT_LEN as u64 {
        return Err(Error::NoChecksum);
    }
    let length = total - SHA256_OUTPUT_LEN as u64;
    input.rewind()?;
    let (mut sum, mut buffer) = (Context::new(&SHA256), vec![0; 1 << 16]);
    let mut content = input.by_ref().take(length);
    while let count @ 1.. = content.read(&mut buffer)? {
        sum.update(&buffer[..count]);
    }
    let mut stored = [0; SHA256_OUTPUT_LEN];
    input.read_exact(&mut stored)?;
    if sum.finish().as_ref() != stored {
        return Err(Error::WrongChecksum);
    }
    Ok(length)
}
