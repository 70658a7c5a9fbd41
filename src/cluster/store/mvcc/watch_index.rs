//! An index from changed keys to the affected watches, so that idle watches cost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;

use oxetcd_base::access::ranges::KeyRange;

use super::{Keyspace, Revision};
use crate::Store;

/// The time for which watch streams can still read the changes that a compaction has removed.
const RETAINED_FOR: Duration = Duration::from_secs(5);

/// The time that a client may leave a response unread before its stream counts as stalled. Compacted changes are not
/// retained for stalled streams.
const STALLED_AFTER: Duration = Duration::from_millis(500);

/// The budget of key comparisons for the linear search in `mark_from`. Each watch and each examined
/// change adds this many. Once the budget is spent, `mark_from` switches to binary search.
const TESTS_MAX: usize = 8;

/// The id of a watch within its stream.
pub type WatchId = i64;

/// An index of a member's v3 watches by key range. It queues no events. When a key changes, it only
/// records the revision from which each affected watch must catch up. The watch then reads the
/// changes from the store.
#[derive(Default)]
pub struct WatchIndex(Mutex<Index>);

#[derive(Default)]
pub(super) struct Index {
    /// The last revision whose changes have been matched against the watches.
    revision: Revision,
    /// The watches, grouped first by the common prefix of their key range, and then by the range itself.
    by_prefix: BTreeMap<Bytes, BTreeMap<KeyRange, Group>>,
    /// The number of prefixes of each length in `by_prefix`. To find the watches on a key, only the
    /// key's prefixes of these lengths need to be looked up.
    lengths: BTreeMap<usize, usize>,
    streams: BTreeMap<StreamId, Marks>,
    next_stream: StreamId,
    watches: usize,
    /// The last seen hash of the access rules. All streams are woken when it changes.
    rules: u64,
    /// The time passed to the last call of `tick`. It is used to detect stalled streams and to
    /// expire `retained`.
    now: Duration,
    /// Snapshots of the keyspace from before recent compactions, each with the time at which it was
    /// taken. They let lagging watches read changes that have just been compacted.
    retained: Vec<(Arc<Keyspace>, Duration)>,
}

pub(super) type StreamId = u64;

/// The watches that have the same key range.
#[derive(Default)]
struct Group {
    watches: BTreeSet<(StreamId, WatchId)>,
    /// The revision up to which these watches have been notified. Used to notify them only once per
    /// batch of changes.
    marked_up_to: Revision,
}

/// The state of one watch stream: its watches that have unseen changes, and the waker of its task.
#[derive(Default)]
struct Marks {
    first_unseen: BTreeMap<WatchId, Revision>,
    waker: Option<Waker>,
    /// The time at which the stream last checked for changes and found some to process. `None`
    /// while the stream is idle. Used to detect a stalled stream.
    busy_since: Option<Duration>,
    /// Copies of the keyspace from before a compaction. They let this stream's lagging watches read
    /// the changes that the compaction removed.
    retained: Vec<Weak<Keyspace>>,
}

impl Marks {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl WatchIndex {
    /// Marks the watches that have new changes to read, and wakes their streams. If the access
    /// rules have changed, wakes all streams, so that they recheck their clients' permissions.
    pub fn advance(&self, store: &Store) {
        let mut index = self.lock_at(store.keyspace());
        if std::mem::replace(&mut index.rules, store.access_hash()) != store.access_hash() {
            index.streams.values_mut().for_each(Marks::wake);
        }
    }

    /// Keeps a copy of the keyspace, so that watches can still deliver the changes that a
    /// compaction is about to discard.
    ///
    /// For example, a lagging member can apply a change and its compaction in one batch, before any
    /// watch has read the change.
    pub fn retain_before_sweep(&self, latest: &Keyspace) {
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
            // Keep the compacted changes only for responsive streams. A stream is unresponsive once
            // its client has left a response unread for `STALLED_AFTER`.
            let is_responsive = marks
                .busy_since
                .is_none_or(|since| index.now < since + STALLED_AFTER);
            if is_responsive {
                marks.retained.push(Arc::downgrade(&keyspace));
            }
        }
        index.retained.push((keyspace, index.now));
    }

    /// Advances the clock, and expires the old keyspace snapshots that were kept for lagging
    /// watches.
    ///
    /// Returns the expired snapshots for the caller to drop, because freeing them can be slow.
    pub fn tick(&self, now: Duration) -> Vec<Arc<Keyspace>> {
        let mut index = self.lock();
        // Check for expiry against the time of the previous tick, not `now`. Otherwise, after a
        // long pause of this process, the snapshots would expire before lagging watches could read
        // them.
        let before = std::mem::replace(&mut index.now, now);
        let expired = (index.retained).extract_if(.., |(_, since)| before >= *since + RETAINED_FOR);
        expired.map(|(keyspace, _)| keyspace).collect()
    }

    /// Frees the old keyspace snapshots that were kept for lagging watches, without waiting for them to expire.
    pub fn release_retained(&self) {
        self.lock().retained.clear();
    }

    /// Returns the number of open watch streams, and the number of watches across all of them.
    pub fn counts(&self) -> (usize, usize) {
        let index = self.lock();
        (index.streams.len(), index.watches)
    }

    /// Locks the watch index and brings it up to date with `keyspace`, which wakes the watches
    /// whose keys have changed. `keyspace` must be this member's current keyspace.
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
    /// Wakes the watches whose keys have changed at revision `first` or later, and records the
    /// revision from which each must read. Returns the number of key range comparisons, which only
    /// tests use.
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
            // The changes from revision `first` on are no longer all available, because a snapshot
            // was installed. They could have touched any key, so mark every watch as affected.
            let groups = self.by_prefix.values_mut().flat_map(BTreeMap::values_mut);
            groups.for_each(|group| mark(group, first));
            return 0;
        }

        let versions = keyspace.list_changes_from(first);
        let mut changes = versions.map(|version| (version.key(), version.revision()));
        let mut tested = 0;
        let mut allowed = TESTS_MAX * self.watches;
        while tested <= allowed
            && let Some((key, revision)) = changes.next()
        {
            allowed += TESTS_MAX;
            for (&length, _) in self.lengths.range(..=key.len()) {
                let candidates = self.by_prefix.get_mut(&key[..length]);
                for (range, group) in candidates.into_iter().flatten() {
                    tested += 1;
                    if range.contains(key) {
                        mark(group, revision);
                    }
                }
            }
        }

        // The loop above stops early if overlapping watch ranges cause too many comparisons. Sort
        // any remaining changes by key, so that each range needs only one binary search.
        if let Some((key, revision)) = changes.next() {
            let mut rest = Vec::from_iter(changes.map(|(key, _)| key).chain([key]));
            rest.sort();
            for (range, group) in self.by_prefix.values_mut().flatten() {
                tested += 1;
                let nearest = rest.get(rest.partition_point(|key| **key < range.key));
                if nearest.is_some_and(|key| range.contains(key)) {
                    // Wake this range's watches, and have them read from the oldest revision in
                    // `rest`. Starting too early is harmless, because a watch skips changes outside
                    // its range.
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

    /// Returns the watches of `stream` that got new changes since the last call, each with its
    /// first unread revision. Also registers `waker` to be woken at the next such change.
    ///
    /// `has_backlog` says whether the stream still has earlier changes to process. It is used to
    /// detect a stalled stream.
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

    /// Returns a copy of the keyspace from before a compaction, so that a lagging watch on `stream`
    /// can still read the changes of `revision`. Returns `None` if the stream has no copy with that
    /// revision.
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
            if count > 0 {
                self.lengths.insert(prefix.len(), count);
            }
        }
    }
}

/// Returns a prefix that all keys in `range` have in common.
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
