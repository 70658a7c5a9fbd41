//! The in-memory part of the Raft log, which serves as the raft crate's storage.
//!
//! An entry is added as soon as its WAL write is queued. The raft crate tracks which entries are
//! already on disk.
//!
//! `RaftLog::entries` has no gaps: `entries[i]` has log index `before.0 + 1 + i`, where `before.0`
//! is the index that precedes the first entry.

use std::cell::Cell;
use std::collections::VecDeque;

use raft::eraftpb::{Entry, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

use super::convert;
use crate::wal::{HardState, SnapshotMeta};

/// Size limit of the in-memory log, in bytes. Above it, the entries kept for lagging followers are
/// dropped, oldest first.
const TRAILING_BYTES_MAX: u64 = 16 << 20;

/// The capacity, in entries, above which the log's buffer may be shrunk to free memory.
const SPARE_ENTRIES_MAX: usize = 8192;

/// The in-memory tail of the Raft log, which serves as the raft crate's storage.
pub(crate) struct RaftLog {
    /// The index and term of the entry that precedes `entries`.
    before: (u64, u64),
    entries: VecDeque<Entry>,
    /// The latest snapshot that is synced to this member's disk. It is sent to followers that are
    /// too far behind.
    snapshot: SnapshotMeta,
    /// The hard state and membership with which the raft crate is initialized.
    initial: RaftState,
    bytes: u64,
    /// Number of entries to keep although a snapshot covers them, so that a briefly disconnected follower can catch up
    /// without a snapshot transfer.
    trailing_entries: u64,
    /// Whether a follower needs a newer snapshot than `snapshot`.
    newer_wanted: Cell<bool>,
}

impl RaftLog {
    /// Creates the log from a recovered snapshot and the entries after it.
    ///
    /// `trailing_entries` is the maximum number of old entries that compaction keeps for lagging
    /// followers.
    pub(crate) fn new(
        hard_state: HardState,
        snapshot: SnapshotMeta,
        entries: Vec<crate::wal::Entry>,
        trailing_entries: u64,
    ) -> Self {
        let initial = RaftState {
            hard_state: convert::to_raft_hard_state(hard_state),
            conf_state: convert::to_raft_configuration(&snapshot.configuration),
        };
        let entries: VecDeque<Entry> = entries.into_iter().map(convert::to_raft_entry).collect();
        let bytes = entries.iter().map(size).sum();
        let before = (snapshot.index, snapshot.term);

        Self {
            before,
            entries,
            snapshot,
            initial,
            bytes,
            trailing_entries,
            newer_wanted: Cell::new(false),
        }
    }

    /// Appends `new` entries; they replace all entries from the first new index on.
    pub(crate) fn append(&mut self, new: &[Entry]) {
        let Some(first) = new.first() else { return };
        assert!(
            first.index > self.before.0 && first.index <= self.last() + 1,
            "entry {} does not fit a log of {}..={}",
            first.index,
            self.before.0 + 1,
            self.last()
        );

        while self.last() >= first.index {
            self.bytes -= self.entries.pop_back().as_ref().map_or(0, size);
        }
        for entry in new {
            self.bytes += size(entry);
            self.entries.push_back(entry.clone());
        }
        self.drop_covered();
    }

    /// Replaces the whole log by a snapshot from the leader.
    pub(crate) fn reset(&mut self, snapshot: SnapshotMeta) {
        self.before = (snapshot.index, snapshot.term);
        self.entries.clear();
        self.bytes = 0;
        self.snapshot = snapshot;
    }

    /// Records a new durable `snapshot`, and drops the entries that it makes needless.
    pub(crate) fn compact(&mut self, snapshot: SnapshotMeta) {
        self.snapshot = snapshot;
        self.drop_covered();
    }

    /// Drops the entries that the snapshot covers, except for a tail of recent entries that lagging
    /// followers may need. Newer entries displace that tail.
    fn drop_covered(&mut self) {
        let covered = self.snapshot.index;
        while let Some(front) = self.entries.front() {
            let behind = covered.saturating_sub(front.index);
            let excess = behind >= self.trailing_entries || self.bytes > TRAILING_BYTES_MAX;
            if front.index > covered || !excess {
                break;
            }
            self.before = (front.index, front.term);
            self.bytes -= size(front);
            self.entries.pop_front();
        }
    }

    /// Drops the entries up to `index`, which must already have been applied. A follower that still
    /// needs a dropped entry gets a new snapshot instead.
    pub(crate) fn forget(&mut self, index: u64) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index <= index) {
            self.before = (entry.index, entry.term);
            self.bytes -= size(&entry);
        }

        // Release the capacity that a burst of writes has left behind.
        if self.entries.capacity() > SPARE_ENTRIES_MAX.max(4 * self.entries.len()) {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    /// Returns the index up to which a follower may drop applied entries from memory.
    ///
    /// The newest entries are kept, so that this member can send them to lagging members if it
    /// becomes leader. `trailing_entries` limits their number, and `TRAILING_BYTES_MAX` their size.
    pub(crate) fn before_trailing(&self, applied: u64) -> u64 {
        let mut bytes = self.bytes;
        let excess = self.entries.iter().take_while(|entry| {
            let is_excess = entry.index <= applied && bytes > TRAILING_BYTES_MAX;
            bytes -= size(entry);
            is_excess
        });
        let by_size = excess.last().map_or(0, |entry| entry.index);

        by_size.max(applied.saturating_sub(self.trailing_entries))
    }

    /// Returns the metadata of the latest snapshot that is synced to this member's disk.
    pub(crate) fn snapshot_meta(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    pub(crate) fn entries_after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.index > index)
    }

    /// Returns whether a follower needs a newer snapshot than the current one, and resets the flag.
    pub(crate) fn take_newer_wanted(&self) -> bool {
        self.newer_wanted.take()
    }

    fn last(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }

    /// Returns the position in `entries` of the entry with log index `index`. `index` must be
    /// greater than `self.before.0`, the index that precedes the first entry.
    fn offset(&self, index: u64) -> usize {
        usize::try_from(index - self.before.0 - 1).unwrap_or(usize::MAX)
    }
}

impl Storage for RaftLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.before.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }

        let mut left = max_size.into().unwrap_or(u64::MAX);
        let mut out = Vec::new();
        for entry in self.entries.range(self.offset(low)..self.offset(high)) {
            let size = size(entry);
            // Always return the first entry; otherwise an entry above the size limit would never be sent.
            if !out.is_empty() && size > left {
                break;
            }
            left = left.saturating_sub(size);
            out.push(entry.clone());
        }
        Ok(out)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let (before, term) = self.before;
        if index == before {
            return Ok(term);
        }
        // Check the snapshot before reporting the entry as compacted. A snapshot stores the term of
        // its last entry, even if the log no longer has that entry.
        if index == self.snapshot.index {
            return Ok(self.snapshot.term);
        }

        if index < before {
            return Err(Error::Store(StorageError::Compacted));
        }
        self.entries
            .get(self.offset(index))
            .map(|entry| entry.term)
            .ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        // Request a new snapshot if the current one is too old, or does not list the recipient `to`
        // as a member. A member rejects any snapshot in which it is not listed.
        let is_old = self.snapshot.index < request_index.max(self.before.0);
        if is_old || !self.snapshot.configuration.contains(to) {
            self.newer_wanted.set(true);
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }

        Ok(convert::to_raft_snapshot(&self.snapshot))
    }
}

/// Returns an entry's size for the purpose of size limits: its payload plus a fixed overhead, in
/// bytes.
fn size(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + 32) as u64
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::wal::EntryKind;

    #[test]
    fn a_follower_keeps_fewer_entries_if_they_are_large() {
        let log = |bytes: usize| {
            let data = Bytes::from(vec![0; bytes]);
            let entries = (1..=100).map(|index| crate::wal::Entry {
                index,
                term: 1,
                kind: EntryKind::Command,
                data: data.clone(),
            });
            let (state, snapshot) = Default::default();
            RaftLog::new(state, snapshot, entries.collect(), 50)
        };
        assert_eq!(log(100).before_trailing(100), 50);
        assert_eq!(log(1_000_000).before_trailing(100), 84);
        assert_eq!(
            log(1_000_000).before_trailing(7),
            7,
            "the rest is not applied"
        );
    }

    #[test]
    fn new_entries_displace_those_that_the_snapshot_covers() {
        let data = Bytes::from(vec![0; 1_000_000]);
        let append = |log: &mut RaftLog, count| {
            for _ in 0..count {
                log.append(&[Entry {
                    index: log.last() + 1,
                    data: data.clone(),
                    ..Entry::default()
                }]);
            }
        };
        let (state, snapshot) = Default::default();
        let mut log = RaftLog::new(state, snapshot, Vec::new(), 50);
        append(&mut log, 20);
        log.compact(SnapshotMeta {
            index: 20,
            ..SnapshotMeta::default()
        });
        assert_eq!(log.first_index(), Ok(5));

        append(&mut log, 10);
        assert_eq!(log.first_index(), Ok(15));
        append(&mut log, 10);
        assert_eq!(log.first_index(), Ok(21), "no snapshot covers the rest");
    }
}
