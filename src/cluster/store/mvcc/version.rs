//! The versions of v3 keys, and the changes of one revision.
//!
//! One request can delete every key, so a deletion is stored as little more than its key. It becomes a whole
//! [`KeyValue`] only for a reader.

use std::sync::Arc;

use bytes::Bytes;

use super::LeaseId;
use crate::encoding::hash;

/// The sequence number of a change to the v3 keyspace. It is a signed integer, as in etcd's API.
pub type Revision = i64;

/// The approximate memory overhead of one key version, in bytes. The quota counts it in addition to
/// the key and the value.
const VERSION_BYTES: usize = 256;

/// The length up to which [`copy_key`] stores a key together with its reference count.
const SHORT_KEY_BYTES: usize = 24;

/// One version of a key. A deletion is a tombstone: a version with only `key` and `mod_revision`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Bytes,
    pub value: Bytes,
    pub create_revision: Revision,
    pub mod_revision: Revision,
    /// The number of puts since the key was created; 0 in a tombstone.
    pub version: i64,
    /// The lease that the key is attached to, or 0 for none.
    pub lease: LeaseId,
}

/// A reference to a stored version of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Version<'a> {
    Put(&'a Arc<KeyValue>),
    Tombstone(&'a Bytes, Revision),
}

/// A put or a deletion within a revision.
#[derive(Debug)]
pub(super) enum Change {
    Put(Arc<KeyValue>),
    Delete(Bytes),
}

/// The changes of one revision, in the order in which they were made.
#[derive(Clone, Debug)]
pub(super) enum Changes {
    /// A single put, which is the usual case and needs no list.
    Put(Arc<KeyValue>),
    List(Arc<Vec<Change>>),
}

impl KeyValue {
    pub fn is_tombstone(&self) -> bool {
        self.version == 0
    }

    /// Returns the size of this version in bytes, as counted against the storage quota.
    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.len() + VERSION_BYTES
    }

    pub(super) fn hash(&self) -> u64 {
        hash::numbers([
            hash::bytes(&self.key),
            hash::bytes(&self.value),
            self.create_revision.cast_unsigned(),
            self.mod_revision.cast_unsigned(),
            self.version.cast_unsigned(),
            self.lease.cast_unsigned(),
        ])
    }
}

impl<'a> Version<'a> {
    pub(super) fn of(version: &'a Arc<KeyValue>) -> Self {
        if version.is_tombstone() {
            Self::Tombstone(&version.key, version.mod_revision)
        } else {
            Self::Put(version)
        }
    }

    pub(crate) fn key(self) -> &'a Bytes {
        match self {
            Self::Put(put) => &put.key,
            Self::Tombstone(key, _) => key,
        }
    }

    pub(super) fn revision(self) -> Revision {
        match self {
            Self::Put(put) => put.mod_revision,
            Self::Tombstone(_, revision) => revision,
        }
    }

    pub(super) fn is_tombstone(self) -> bool {
        matches!(self, Self::Tombstone(..))
    }

    /// Calls `read` with all fields of the version.
    pub(super) fn expand<T>(self, read: impl FnOnce(&KeyValue) -> T) -> T {
        match self {
            Self::Put(put) => read(put),
            Self::Tombstone(key, revision) => read(&tombstone(key, revision)),
        }
    }

    pub(super) fn to_shared(self) -> Arc<KeyValue> {
        match self {
            Self::Put(put) => put.clone(),
            Self::Tombstone(key, revision) => Arc::new(tombstone(key, revision)),
        }
    }
}

/// Copies a new key for the store.
///
/// A shared [`Bytes`] usually has a second allocation for its reference count. A short key gets only
/// one, because its overhead would otherwise exceed what [`VERSION_BYTES`] allows for.
pub(super) fn copy_key(key: &[u8]) -> Bytes {
    if key.len() > SHORT_KEY_BYTES {
        return Bytes::copy_from_slice(key);
    }

    let mut padded = [0; SHORT_KEY_BYTES];
    padded[..key.len()].copy_from_slice(key);
    let mut copy = Bytes::from_owner(padded);
    copy.truncate(key.len());
    copy
}

fn tombstone(key: &Bytes, mod_revision: Revision) -> KeyValue {
    KeyValue {
        key: key.clone(),
        mod_revision,
        ..KeyValue::default()
    }
}

impl Change {
    pub(super) fn key(&self) -> &Bytes {
        match self {
            Self::Put(put) => &put.key,
            Self::Delete(key) => key,
        }
    }

    /// Returns the version that this change has written in `revision`.
    pub(super) fn at(&self, revision: Revision) -> Version<'_> {
        match self {
            Self::Put(put) => Version::Put(put),
            Self::Delete(key) => Version::Tombstone(key, revision),
        }
    }
}

impl From<KeyValue> for Change {
    fn from(version: KeyValue) -> Self {
        if version.is_tombstone() {
            Self::Delete(version.key)
        } else {
            Self::Put(Arc::new(version))
        }
    }
}

impl Changes {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Put(_) => 1,
            Self::List(changes) => changes.len(),
        }
    }

    /// Returns the version at `position`, which must exist. `revision` is that of these changes.
    pub(super) fn get(&self, revision: Revision, position: usize) -> Version<'_> {
        match self {
            Self::Put(put) => Version::Put(put),
            Self::List(changes) => changes[position].at(revision),
        }
    }

    /// Returns the versions in their order. `revision` is that of these changes.
    pub(super) fn versions(&self, revision: Revision) -> impl Iterator<Item = Version<'_>> {
        (0..self.len()).map(move |position| self.get(revision, position))
    }
}

impl From<Vec<Change>> for Changes {
    fn from(mut changes: Vec<Change>) -> Self {
        if let [Change::Put(put)] = changes.as_slice() {
            return Self::Put(put.clone());
        }

        changes.shrink_to_fit();
        Self::List(Arc::new(changes))
    }
}
