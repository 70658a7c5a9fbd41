//! Finding the watches that a change concerns, so that idle ones cost nothing.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use bytes::Bytes;

use super::{KeyRange, Keyspace, Revision};

/// The id of a watch within its stream.
pub type WatchId = i64;

/// The watches of all streams of a member, by range. It holds no events: a watch is only marked with the first revision
/// that it has not seen, and reads the changes itself.
#[derive(Default)]
pub struct WatchIndex(Mutex<Index>);

#[derive(Default)]
pub(super) struct Index {
    /// The revision up to which changes have marked their watches.
    revision: Revision,
    /// The watches, by the prefix that all keys of their range share.
    by_prefix: BTreeMap<Bytes, BTreeMap<(StreamId, WatchId), Entry>>,
    /// The number of prefixes of each length.
    lengths: BTreeMap<usize, usize>,
    streams: BTreeMap<StreamId, Marks>,
    next_stream: StreamId,
    watches: usize,
}

pub(super) type StreamId = u64;

struct Entry {
    range: KeyRange,
    /// The revision that the index had advanced to when it marked this watch last.
    marked_up_to: Revision,
}

/// The marked watches of a stream, and its task.
#[derive(Default)]
struct Marks {
    first_unseen: BTreeMap<WatchId, Revision>,
    waker: Option<Waker>,
}

impl WatchIndex {
    /// Marks the watches that the new changes of `keyspace` concern, and wakes their streams.
    pub(crate) fn advance(&self, keyspace: &Keyspace) {
        drop(self.lock_at(keyspace));
    }

    /// Returns the number of streams, and of their watches.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let index = self.lock();
        (index.streams.len(), index.watches)
    }

    /// Locks the index and advances it. `keyspace` must be the latest one of this member.
    pub(super) fn lock_at(&self, keyspace: &Keyspace) -> MutexGuard<'_, Index> {
        let mut index = self.lock();
        let first = std::mem::replace(&mut index.revision, keyspace.revision) + 1;
        if first <= keyspace.revision && index.watches > 0 {
            index.mark_from(first, keyspace);
        }
        index
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Index> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Index {
    fn mark_from(&mut self, first: Revision, keyspace: &Keyspace) {
        let mut mark = |(stream, watch): (StreamId, WatchId), revision| {
            if let Some(marks) = self.streams.get_mut(&stream) {
                marks.first_unseen.entry(watch).or_insert(revision);
                marks.waker.take().into_iter().for_each(Waker::wake);
            }
        };
        if first < keyspace.swept {
            // A snapshot skipped changes, and any watch may have missed one.
            let all = self.by_prefix.values().flat_map(BTreeMap::keys);
            return all.for_each(|id| mark(*id, first));
        }
        let changes = keyspace.changes.range(first..);
        for change in changes.flat_map(|(_, changes)| changes.iter()) {
            for (&length, _) in self.lengths.range(..=change.key.len()) {
                let candidates = self.by_prefix.get_mut(&change.key[..length]);
                for (id, entry) in candidates.into_iter().flatten() {
                    if entry.marked_up_to < self.revision && entry.range.contains(&change.key) {
                        entry.marked_up_to = self.revision;
                        mark(*id, change.mod_revision);
                    }
                }
            }
        }
    }

    pub(super) fn add_stream(&mut self) -> StreamId {
        self.next_stream += 1;
        self.streams.insert(self.next_stream, Marks::default());
        self.next_stream
    }

    pub(super) fn remove_stream(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }

    /// Takes the marks of a stream. The next one wakes `waker`.
    pub(super) fn take(&mut self, stream: StreamId, waker: &Waker) -> BTreeMap<WatchId, Revision> {
        let marks = self.streams.entry(stream).or_default();
        if !(marks.waker.as_ref()).is_some_and(|known| known.will_wake(waker)) {
            marks.waker = Some(waker.clone());
        }
        std::mem::take(&mut marks.first_unseen)
    }

    pub(super) fn add(&mut self, id: (StreamId, WatchId), range: &KeyRange) {
        let prefix = shared_prefix(range);
        let length = prefix.len();
        let watches = self.by_prefix.entry(prefix).or_default();
        if watches.is_empty() {
            *self.lengths.entry(length).or_default() += 1;
        }
        let entry = Entry {
            range: range.clone(),
            marked_up_to: 0,
        };
        watches.insert(id, entry);
        self.watches += 1;
    }

    pub(super) fn remove(&mut self, id: (StreamId, WatchId), range: &KeyRange) {
        if let Some(marks) = self.streams.get_mut(&id.0) {
            marks.first_unseen.remove(&id.1);
        }
        let prefix = shared_prefix(range);
        let Some(watches) = self.by_prefix.get_mut(&prefix) else {
            return;
        };
        self.watches -= usize::from(watches.remove(&id).is_some());
        if watches.is_empty() {
            self.by_prefix.remove(&prefix);
            let count = self.lengths.remove(&prefix.len()).unwrap_or(1) - 1;
            self.lengths
                .extend((count > 0).then_some((prefix.len(), count)));
        }
    }
}

/// Returns a prefix of all keys in a range.
fn shared_prefix(range: &KeyRange) -> Bytes {
    match range.end_bound() {
        Bound::Included(_) => range.key.clone(),
        Bound::Unbounded => Bytes::new(),
        Bound::Excluded(_) if *range == KeyRange::prefix(&range.key) => range.key.clone(),
        Bound::Excluded(end) => {
            let shared = range.key.iter().zip(end).take_while(|(a, b)| a == b);
            range.key.slice(..shared.count())
        }
    }
}
