//! The choice of the versions that are carried over: the current ones, and the newest old ones up to a size.
//!
//! Only their places are collected, so the values that are left behind take no memory.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::KeyValue;

/// The bytes that a version counts for besides its content, as in the store.
const VERSION_BYTES: u64 = 256;

/// A version of a key in the database.
pub(super) struct StoredVersion {
    /// Its position among all versions.
    number: u64,
    pub(super) revision: i64,
    pub(super) place: Range<u64>,
    pub(super) is_deletion: bool,
    pub(super) is_current: bool,
}

/// The versions that remain after a compaction at `oldest`.
pub(super) struct VersionWindow {
    /// The first revision that can be read; -1 for all.
    oldest: i64,
    current: BTreeMap<Bytes, StoredVersion>,
    /// Superseded versions and tombstones, by the revision whose compaction drops them, and by number.
    past: BTreeMap<(i64, u64), StoredVersion>,
    past_bytes: u64,
    past_bytes_max: u64,
    count: u64,
}

impl StoredVersion {
    fn bytes(&self) -> u64 {
        self.place.end - self.place.start + VERSION_BYTES
    }
}

impl VersionWindow {
    /// Begins at etcd's own compaction. With a limit of 0, only the last revision remains.
    pub(super) fn new(compacted: i64, past_bytes_max: u64) -> Self {
        Self {
            oldest: compacted,
            current: BTreeMap::new(),
            past: BTreeMap::new(),
            past_bytes: 0,
            past_bytes_max,
            count: 0,
        }
    }

    /// Adds the next version, in the order in which etcd wrote them.
    pub(super) fn add(&mut self, version: KeyValue, place: Range<u64>) {
        let (revision, is_deletion) = (version.mod_revision, version.version == 0);
        self.count += 1;
        let stored = StoredVersion {
            number: self.count,
            revision,
            place,
            is_deletion,
            is_current: true,
        };
        let previous = if is_deletion {
            self.retire(stored, revision);
            self.current.remove(&version.key)
        } else {
            self.current.insert(version.key, stored)
        };
        // A history with a missing version would give wrong reads and events.
        if previous.is_none() != (version.version == 1) {
            self.oldest = self.oldest.max(revision);
        }
        if let Some(previous) = previous {
            self.retire(previous, revision);
        }
        self.trim(revision);
    }

    /// Returns the first revision that can be read, and the versions in the order of [`Self::add`]. `revision` is the last one.
    pub(super) fn finish(mut self, revision: i64) -> (i64, Vec<StoredVersion>) {
        self.trim(revision);
        let mut versions =
            Vec::from_iter(self.current.into_values().chain(self.past.into_values()));
        versions.sort_unstable_by_key(|version| version.number);
        (self.oldest, versions)
    }

    fn retire(&mut self, mut version: StoredVersion, revision: i64) {
        version.is_current = false;
        self.past_bytes += version.bytes();
        // A watch may start at the compacted revision, and gets all its changes.
        let end = revision.max(version.revision + 1);
        self.past.insert((end, version.number), version);
    }

    /// Drops whole revisions before `revision` until the rest fits.
    fn trim(&mut self, revision: i64) {
        if self.past_bytes_max == 0 {
            self.oldest = self.oldest.max(revision);
        }
        while let Some(first) = self.past.first_entry() {
            let (end, _) = *first.key();
            if end > self.oldest && (end > revision || self.past_bytes <= self.past_bytes_max) {
                break;
            }
            self.oldest = self.oldest.max(end);
            self.past_bytes -= first.remove().bytes();
        }
    }
}
