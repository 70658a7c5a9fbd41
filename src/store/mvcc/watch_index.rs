//! Finding the watches that a change concerns, so that idle ones cost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;

use super::{KeyRange, Keyspace, Revision};
use crate::store::Store;

/// The time for which streams can still read the changes that a compaction frees.
const RETAINED_FOR: Duration = Duration::from_secs(5);

/// The time after which a stream whose client has not taken a response counts as stalled, and gets no such grace.
const STALLED_AFTER: Duration = Duration::from_millis(500);

/// The ranges that a batch of changes may test, for each watch and each change, before it sorts its changes instead.
const TESTS_MAX: usize = 8;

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
    /// The watches, by the prefix that all keys of their range share, and by range.
    by_prefix: BTreeMap<Bytes, BTreeMap<KeyRange, Group>>,
    /// The number of prefixes of each length.
    lengths: BTreeMap<usize, usize>,
    streams: BTreeMap<StreamId, Marks>,
    next_stream: StreamId,
    watches: usize,
    /// The hash of the access rules when the streams were last woken for them.
    rules: u64,
    /// The time of the last tick.
    now: Duration,
    /// The keyspace before each recent compaction, and the time at which it was retained.
    retained: Vec<(Arc<Keyspace>, Duration)>,
}

pub(super) type StreamId = u64;

/// The watches of one range.
#[derive(Default)]
struct Group {
    watches: BTreeSet<(StreamId, WatchId)>,
    /// The revision that the index had advanced to when it marked them last.
    marked_up_to: Revision,
}

/// The marked watches of a stream, and its task.
#[derive(Default)]
struct Marks {
    first_unseen: BTreeMap<WatchId, Revision>,
    waker: Option<Waker>,
    /// The start of the stream's current step; `None` while it waits for a change.
    busy_since: Option<Duration>,
    /// The retained keyspaces that it may read.
    retained: Vec<Weak<Keyspace>>,
}

impl Marks {
    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl WatchIndex {
    /// Marks the watches that the new changes concern, and wakes their streams. New access rules wake all streams.
    pub(crate) fn advance(&self, store: &Store) {
        let mut index = self.lock_at(store.keyspace());
        if std::mem::replace(&mut index.rules, store.access_hash()) != store.access_hash() {
            index.streams.values_mut().for_each(Marks::wake);
        }
    }

    /// Retains the changes that the next sweep of `latest` frees, for the streams that are not stalled. A member that catches
    /// up applies changes and their compaction at once, before any stream can read them.
    pub(crate) fn retain_before_sweep(&self, latest: &Keyspace) {
        if latest.is_swept_to(latest.compacted) {
            return;
        }
        let index = &mut *self.lock_at(latest);
        let is_retained = |(last, _): &(Arc<Keyspace>, _)| last.revision >= latest.compacted;
        if index.watches == 0 || index.retained.last().is_some_and(is_retained) {
            return;
        }
        let keyspace = Arc::new(latest.clone());
        for marks in index.streams.values_mut() {
            marks.retained.retain(|kept| kept.strong_count() > 0);
            if (marks.busy_since).is_none_or(|since| index.now < since + STALLED_AFTER) {
                marks.retained.push(Arc::downgrade(&keyspace));
            }
        }
        index.retained.push((keyspace, index.now));
    }

    /// Sets the time, and returns the keyspaces that are no longer retained. Dropping them can take long.
    pub(crate) fn tick(&self, now: Duration) -> Vec<Arc<Keyspace>> {
        let mut index = self.lock();
        // By the previous tick, so that a pause of the process does not use up the time.
        let before = std::mem::replace(&mut index.now, now);
        let expired = (index.retained).extract_if(.., |(_, since)| before >= *since + RETAINED_FOR);
        expired.map(|(keyspace, _)| keyspace).collect()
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
    /// Marks the watches of the changes from the revision `first` on. Returns the number of ranges that it has tested.
    fn mark_from(&mut self, first: Revision, keyspace: &Keyspace) -> usize {
        let mut mark = |group: &mut Group, revision| {
            if std::mem::replace(&mut group.marked_up_to, keyspace.revision) == keyspace.revision {
                return;
            }
            for (stream, watch) in &group.watches {
                if let Some(marks) = self.streams.get_mut(stream) {
                    marks.first_unseen.entry(*watch).or_insert(revision);
                    marks.wake();
                }
            }
        };
        if first < keyspace.swept {
            // A snapshot skipped changes, and any watch may have missed one.
            let all = self.by_prefix.values_mut().flat_map(BTreeMap::values_mut);
            all.for_each(|group| mark(group, first));
            return 0;
        }
        let revisions = keyspace.changes.range(first..);
        let mut changes = revisions.flat_map(|(_, changes)| changes.iter());
        let (mut tested, mut allowed) = (0, TESTS_MAX * self.watches);
        while tested <= allowed
            && let Some(change) = changes.next()
        {
            allowed += TESTS_MAX;
            for (&length, _) in self.lengths.range(..=change.key.len()) {
                let candidates = self.by_prefix.get_mut(&change.key[..length]);
                for (range, group) in candidates.into_iter().flatten() {
                    tested += 1;
                    if range.contains(&change.key) {
                        mark(group, change.mod_revision);
                    }
                }
            }
        }
        // Many ranges overlap. A mark may be earlier than the first event of its watch.
        let mut rest: Vec<_> = changes.collect();
        if let Some(revision) = rest.first().map(|change| change.mod_revision) {
            rest.sort_by(|one, other| one.key.cmp(&other.key));
            for (range, group) in self.by_prefix.values_mut().flatten() {
                tested += 1;
                let nearest = rest.get(rest.partition_point(|change| change.key < range.key));
                if nearest.is_some_and(|change| range.contains(&change.key)) {
                    mark(group, revision);
                }
            }
        }
        tested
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
    pub(super) fn take(
        &mut self,
        stream: StreamId,
        has_backlog: bool,
        waker: &Waker,
    ) -> BTreeMap<WatchId, Revision> {
        let marks = self.streams.entry(stream).or_default();
        if !(marks.waker.as_ref()).is_some_and(|known| known.will_wake(waker)) {
            marks.waker = Some(waker.clone());
        }
        marks.busy_since = (has_backlog || !marks.first_unseen.is_empty()).then_some(self.now);
        std::mem::take(&mut marks.first_unseen)
    }

    /// Returns a retained keyspace with the changes of `revision` that a stream may read.
    pub(super) fn find_retained(
        &self,
        stream: StreamId,
        revision: Revision,
    ) -> Option<Arc<Keyspace>> {
        let retained = self.streams.get(&stream)?.retained.iter();
        let mut retained = retained.filter_map(Weak::upgrade);
        retained.find(|keyspace| (keyspace.swept..=keyspace.revision).contains(&revision))
    }

    pub(super) fn add(&mut self, id: (StreamId, WatchId), range: &KeyRange) {
        let prefix = shared_prefix(range);
        let length = prefix.len();
        let groups = self.by_prefix.entry(prefix).or_default();
        if groups.is_empty() {
            *self.lengths.entry(length).or_default() += 1;
        }
        groups.entry(range.clone()).or_default().watches.insert(id);
        self.watches += 1;
    }

    pub(super) fn remove(&mut self, id: (StreamId, WatchId), range: &KeyRange) {
        if let Some(marks) = self.streams.get_mut(&id.0) {
            marks.first_unseen.remove(&id.1);
        }
        let prefix = shared_prefix(range);
        let Some(groups) = self.by_prefix.get_mut(&prefix) else {
            return;
        };
        if let Some(group) = groups.get_mut(range) {
            self.watches -= usize::from(group.watches.remove(&id));
            if group.watches.is_empty() {
                groups.remove(range);
            }
        }
        if groups.is_empty() {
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

#[cfg(test)]
mod tests {
    use super::super::watch::tests::{commit, key};
    use super::*;

    /// Returns the watches that a deletion of the keys 5,000 to 6,999 marks, and the number of ranges that it tests.
    fn mark(ranges: impl Iterator<Item = (usize, usize)>) -> (Vec<WatchId>, usize) {
        let (mut index, mut keyspace) = (Index::default(), Keyspace::default());
        let stream = index.add_stream();
        for (id, (first, end)) in (0..).zip(ranges) {
            let (key, end) = (key(first), key(end));
            index.add((stream, id), &KeyRange { key, end });
        }
        commit(
            &mut keyspace,
            (5_000..7_000).rev().map(|number| (number, true)),
        );
        let tested = index.mark_from(2, &keyspace);
        let marks = index.take(stream, false, Waker::noop());
        assert!(marks.values().all(|revision| *revision == 2));
        (marks.into_keys().collect(), tested)
    }

    #[test]
    fn watches_of_the_same_range_are_tested_once_for_a_change() {
        let (marked, tested) = mark((0..500).map(|_| (0, 5_001)));
        assert_eq!((marked.len(), tested), (500, 2_000));
    }

    #[test]
    fn overlapping_ranges_are_not_tested_for_each_change() {
        let (marked, tested) = mark((0..500).map(|number| (number, 4_504 + number)));
        assert_eq!(marked, [497, 498, 499]);
        assert!(tested <= (TESTS_MAX + 2) * 500, "{tested}");
    }
}
