//! Serves the v3 watches that share one client stream. Each watch is a cursor into the keyspace's
//! stored revisions, so a slow watch needs no event queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use oxetcd_base::access::ranges::KeyRange;

use super::blocks::Block;
use super::keyspace::SortedChanges;
use super::version::Version;
use super::watch_index::{StreamId, WatchId};
use super::{KeyValue, Keyspace, Revision, WatchIndex};

/// Soft limit on the changes examined for one watch response. Once the limit is reached, the
/// response still includes the rest of the current revision.
const SCAN_CHANGES: usize = 1000;
/// Soft limit on the bytes of events in one watch response. The response ends at the next revision boundary.
const RESPONSE_BYTES: usize = 256 << 10;

/// The fixed cost of a binary search in one `Block` of the history. Each search uses up this much
/// of the `SCAN_CHANGES` budget.
const SEARCH_CHANGES: usize = 20;

/// The parameters with which a client creates a v3 watch, corresponding to etcd's
/// `WatchCreateRequest`.
#[derive(Clone, Debug, Default)]
pub struct WatchSpec {
    /// The requested watch id, or 0 to assign the next free id.
    pub id: WatchId,
    pub range: KeyRange,
    /// The first revision to report, or 0 to start after the current revision.
    pub start: Revision,
    pub no_put: bool,
    pub no_delete: bool,
    /// Whether each event includes the key's previous version.
    pub prev_kv: bool,
    /// Whether the watch gets periodic progress notifications while it is idle.
    pub progress_notify: bool,
}

/// The reason why a watch cannot be created. The messages match etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    NegativeStart,
}

/// A put or a deletion, as reported to a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    pub kv: Arc<KeyValue>,
    pub previous: Option<Arc<KeyValue>>,
}

/// A message that a watch stream has ready for its client.
#[derive(Debug, PartialEq, Eq)]
pub enum Notice {
    /// The next events of one watch, in order, and the last revision that was scanned to find them.
    /// The events of one revision are never split across notices.
    Events(WatchId, Vec<WatchEvent>, Revision),
    /// The watch was cancelled because its unread changes were compacted. Carries the compaction revision.
    Compacted(WatchId, Revision),
    /// A progress notification: all watches have received their events up to this revision, and none beyond it.
    Progress(Revision),
}

/// The watches of one client stream. Dropping the stream cancels them.
pub struct WatchStream {
    index: Arc<WatchIndex>,
    id: StreamId,
    watches: BTreeMap<WatchId, Watch>,
    /// The watches with unread changes, in the order in which they are served.
    behind: VecDeque<WatchId>,
    next_id: WatchId,
    /// The revision that the pending progress notification will report. Later events are held back
    /// until that notification is sent.
    progress: Option<Revision>,
    /// The number of watches that have reached the revision in `progress`, and now wait for that
    /// notification to be sent. They are at the back of the `behind` queue.
    waiting: usize,
}

struct Watch {
    spec: WatchSpec,
    /// The next revision to examine, or `None` while the watch is up to date.
    cursor: Option<Revision>,
    /// The keyspace's compaction revision at the time when the watch was created.
    compacted: Revision,
    /// Whether the watch has had events since the last call of [`WatchStream::idle_watches`].
    had_events: bool,
}

/// The events that one scan of the history has found for a watch, and the counters that limit the
/// scan's size.
#[derive(Default)]
struct Step {
    events: Vec<WatchEvent>,
    bytes: usize,
    examined: usize,
}

impl WatchStream {
    /// Opens a stream, and registers it in `index`. The stream has no watches yet.
    pub fn new(index: Arc<WatchIndex>) -> Self {
        let id = index.lock().add_stream();
        Self {
            index,
            id,
            watches: BTreeMap::new(),
            behind: VecDeque::new(),
            next_id: 0,
            progress: None,
            waiting: 0,
        }
    }

    /// Creates a watch, and returns its id. `latest` is the member's current keyspace.
    ///
    /// # Errors
    ///
    /// See [`WatchError`]. A start revision older than the last compaction is not an error: the
    /// watch is created, and then ends with [`Notice::Compacted`].
    pub fn create(
        &mut self,
        latest: &Keyspace,
        mut spec: WatchSpec,
    ) -> Result<WatchId, WatchError> {
        if spec.start < 0 {
            return Err(WatchError::NegativeStart);
        } else if spec.range.is_empty() {
            return Err(WatchError::EmptyRange);
        } else if spec.id == 0 {
            while self.watches.contains_key(&self.next_id) {
                self.next_id += 1;
            }
            spec.id = self.next_id;
            self.next_id += 1;
        } else if self.watches.contains_key(&spec.id) {
            return Err(WatchError::DuplicateId);
        }

        if spec.start == 0 {
            spec.start = latest.revision + 1;
        }
        spec.range = spec.range.detached();

        let id = spec.id;
        self.index.lock_at(latest).add((self.id, id), &spec.range);
        let cursor = (spec.start <= latest.revision).then_some(spec.start);
        if cursor.is_some() {
            self.behind.push_back(id);
        }
        let watch = Watch {
            spec,
            cursor,
            compacted: latest.compacted,
            had_events: false,
        };
        self.watches.insert(id, watch);

        if self.progress.is_some() {
            // Advance the pending progress notification to the current revision. A reconnecting
            // client resumes all watches from the notified revision. With an older revision, the
            // new watch would replay events from before its creation.
            self.request_progress(latest);
        }
        Ok(id)
    }

    /// Cancels a watch. Returns whether it existed.
    pub fn cancel(&mut self, id: WatchId) -> bool {
        let Some(watch) = self.watches.remove(&id) else {
            return false;
        };

        self.index.lock().remove((self.id, id), &watch.spec.range);
        if watch.cursor.is_some() {
            self.behind.retain(|other| *other != id);
            self.waiting = 0;
        }
        true
    }

    /// Schedules a [`Notice::Progress`] for the current revision. It is sent after all events up to that revision.
    pub fn request_progress(&mut self, latest: &Keyspace) {
        self.progress = Some(latest.revision);
        self.waiting = 0;
    }

    pub fn ranges(&self) -> impl Iterator<Item = (WatchId, &KeyRange)> {
        (self.watches.iter()).map(|(id, watch)| (*id, &watch.spec.range))
    }

    /// Adds the watches that have unread changes to the queue that [`WatchStream::next_notice`]
    /// serves. Registers `waker` to be woken by later changes.
    ///
    /// Returns a snapshot of `latest`, so that `next_notice` can run without the store's lock.
    pub fn sync(&mut self, latest: &Keyspace, waker: &Waker) -> Keyspace {
        let marks = (self.index.lock_at(latest)).take(self.id, self.has_backlog(), waker);
        for (id, first_unseen) in marks {
            if let Some(watch) = self.watches.get_mut(&id)
                && watch.cursor.is_none()
            {
                watch.cursor = Some(first_unseen.max(watch.spec.start));
                self.behind.push_back(id);
                self.waiting = 0;
            }
        }
        latest.clone()
    }

    /// Returns whether a watch has yet to catch up, or a progress notification is pending. If so,
    /// call [`WatchStream::next_notice`] again.
    pub fn has_backlog(&self) -> bool {
        !self.behind.is_empty() || self.progress.is_some()
    }

    /// Advances the next lagging watch by a limited number of changes, and returns the response to
    /// send, if any. Even after `None`, more work may remain: see [`WatchStream::has_backlog`].
    ///
    /// `synced` must be the keyspace that the last [`WatchStream::sync`] returned, and no other
    /// method may have been called since.
    pub fn next_notice(&mut self, synced: &Keyspace) -> Option<Notice> {
        if self.waiting >= self.behind.len() {
            self.waiting = 0;
            let revision = self.progress.take()?;
            // Drop the progress notification if any watch starts at a future revision. A client
            // that reconnects resumes its watches from the notified revision. That watch would then
            // receive events from before its requested start.
            let has_begun = |watch: &Watch| watch.spec.start <= revision + 1;
            return (self.watches.values().all(has_begun)).then_some(Notice::Progress(revision));
        }

        let id = self.behind.pop_front()?;
        let watch = self.watches.get_mut(&id)?;
        let cursor = watch.cursor.take()?;

        // If compaction has freed data that this watch needs, look for a copy of the keyspace from
        // before the compaction.
        //
        // Old versions are freed up to revision `swept`. The events at `swept` itself still exist,
        // but have lost their previous values (`prev_kv`), so compare with `<=`.
        let retained = if cursor <= synced.swept {
            self.index.lock().find_retained(self.id, cursor)
        } else {
            None
        };
        let keyspace = retained.as_deref().unwrap_or(synced);
        if cursor < keyspace.swept.max(watch.compacted) {
            self.cancel(id);
            return Some(Notice::Compacted(id, synced.compacted));
        }

        let last = self.progress.unwrap_or(synced.revision);
        let (Step { events, .. }, next) = watch.scan(keyspace, cursor, last);
        if next <= synced.revision {
            watch.cursor = Some(next);
            self.behind.push_back(id);
            self.waiting = if next > last { self.waiting + 1 } else { 0 };
        }

        watch.had_events |= !events.is_empty();
        (!events.is_empty()).then_some(Notice::Events(id, events, next - 1))
    }

    /// Returns the watches that should get a periodic progress notification now. A watch qualifies
    /// if it asked for these notifications, has caught up with `synced`, and has had no event since
    /// the last call.
    pub fn idle_watches(&mut self, synced: &Keyspace) -> Vec<WatchId> {
        let idle = self.watches.iter_mut().filter_map(|(id, watch)| {
            let is_idle = !std::mem::take(&mut watch.had_events) && watch.cursor.is_none();
            let has_begun = watch.spec.start <= synced.revision + 1;
            // Skip periodic progress notifications while the client's explicit progress request is
            // pending. The response to that request could arrive later with an older revision, so
            // progress would seem to go backwards.
            let should_notify = watch.spec.progress_notify && self.progress.is_none();
            (is_idle && has_begun && should_notify).then_some(*id)
        });
        idle.collect()
    }
}

impl Watch {
    /// Collects a bounded batch of events from `first..=last`, never splitting a revision. Also returns the
    /// revision to resume at.
    fn scan(&self, keyspace: &Keyspace, first: Revision, last: Revision) -> (Step, Revision) {
        let mut step = Step::default();
        let seek = |from: Revision| {
            let block = keyspace.blocks.find_next(from);
            let block = block.filter(|block| block.last <= last);
            (keyspace.changes.range(from..), block)
        };

        let (mut revisions, mut next_block) = seek(first);
        while let Some((&revision, changes)) = revisions.next() {
            if revision > last || step.examined >= SCAN_CHANGES || step.bytes >= RESPONSE_BYTES {
                return (step, revision);
            }

            let Some(block) = next_block.filter(|block| block.first == revision) else {
                step.examined += changes.len();
                for change in changes
                    .versions(revision)
                    .filter(|change| self.matches(*change))
                {
                    self.add_event(keyspace, change, &mut step);
                }
                continue;
            };

            let found = block.search(keyspace, &self.spec);
            step.examined += SEARCH_CHANGES + found.len();
            for changes in found.chunk_by(|left, right| left.revision() == right.revision()) {
                if step.bytes >= RESPONSE_BYTES {
                    return (step, changes[0].revision());
                }
                for change in changes {
                    self.add_event(keyspace, *change, &mut step);
                }
            }
            (revisions, next_block) = seek(block.last + 1);
        }
        (step, keyspace.revision + 1)
    }

    fn add_event(&self, keyspace: &Keyspace, change: Version<'_>, step: &mut Step) {
        let kv = change.to_shared();

        // Omit the key's previous version if it was compacted before this watch was created. That
        // version may still be in memory, because compacted versions are freed gradually, but the
        // event must not depend on that timing.
        let has_previous = self.spec.prev_kv && kv.version != 1 && kv.mod_revision > self.compacted;
        let previous = has_previous.then(|| keyspace.versions.get_at(&kv.key, kv.mod_revision - 1));
        let previous = previous.flatten().cloned();

        step.bytes += kv.bytes() + previous.as_deref().map_or(0, KeyValue::bytes);
        step.events.push(WatchEvent { kv, previous });
    }

    fn matches(&self, change: Version<'_>) -> bool {
        let is_filtered = if change.is_tombstone() {
            self.spec.no_delete
        } else {
            self.spec.no_put
        };
        !is_filtered && self.spec.range.contains(change.key())
    }
}

impl Block<SortedChanges> {
    /// Returns the block's changes that match `spec`, in their original order. The block must belong to `keyspace`.
    fn search(&self, keyspace: &Keyspace, spec: &WatchSpec) -> Vec<Version<'_>> {
        let sorted =
            (self.sorted).get_or_init(|| SortedChanges::new(keyspace, self.first, self.last));

        let mut found: Vec<(u32, u32)> = Vec::new();
        for (is_deletion, is_filtered) in [(false, spec.no_put), (true, spec.no_delete)] {
            if is_filtered {
                continue;
            }
            let first = (is_deletion, &*spec.range.key);
            let start =
                (sorted.order).partition_point(|place| sort_key(sorted.get(*place)) < first);
            found.extend(sorted.order[start..].iter().take_while(|place| {
                let change = sorted.get(**place);
                change.is_tombstone() == is_deletion && spec.range.contains(change.key())
            }));
        }

        found.sort_unstable();
        found.into_iter().map(|place| sorted.get(place)).collect()
    }
}

impl SortedChanges {
    /// Sorts the changes of the revisions `first..=last`.
    fn new(keyspace: &Keyspace, first: Revision, last: Revision) -> Self {
        let revisions = keyspace.changes.range(first..=last);
        let mut sorted = Self {
            revisions: Vec::from_iter(revisions.map(|(at, changes)| (*at, changes.clone()))),
            order: Vec::new(),
        };

        let mut order = Vec::new();
        for (revision, (_, changes)) in (0..).zip(&sorted.revisions) {
            order.extend((0..).take(changes.len()).map(|change| (revision, change)));
        }
        order.sort_unstable_by_key(|place| sort_key(sorted.get(*place)));
        order.shrink_to_fit();
        sorted.order = order;
        sorted
    }

    fn get(&self, (revision, change): (u32, u32)) -> Version<'_> {
        let (revision, changes) = &self.revisions[revision as usize];
        changes.get(*revision, change as usize)
    }
}

fn sort_key(change: Version<'_>) -> (bool, &[u8]) {
    (change.is_tombstone(), change.key())
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        for (id, watch) in &self.watches {
            self.index.lock().remove((self.id, *id), &watch.spec.range);
        }
        self.index.lock().remove_stream(self.id);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::super::version::Change;
    use super::*;
    use crate::ClusterTime;

    pub(in super::super) fn key(number: usize) -> Bytes {
        format!("/k/{number:05}").into()
    }

    /// Commits `changes` as one revision. Each change is a key's number, and `true` to delete the
    /// key or `false` to put it.
    pub(in super::super) fn commit(
        keyspace: &mut Keyspace,
        changes: impl IntoIterator<Item = (usize, bool)>,
    ) {
        let changes = changes.into_iter().map(|(number, is_deletion)| KeyValue {
            key: key(number),
            mod_revision: keyspace.revision + 1,
            version: (!is_deletion).into(),
            ..KeyValue::default()
        });
        let changes = Vec::from_iter(changes.map(Change::from));
        keyspace.commit(changes.into(), ClusterTime::ZERO);
    }

    fn watch(range: KeyRange, no_put: bool, no_delete: bool) -> Watch {
        Watch {
            spec: WatchSpec {
                range,
                no_put,
                no_delete,
                ..WatchSpec::default()
            },
            cursor: None,
            compacted: -1,
            had_events: false,
        }
    }

    /// Returns the changes that `watch` receives for the revisions `next..=last`, and the number of
    /// changes scanned to find them.
    fn catch_up(
        watch: &Watch,
        keyspace: &Keyspace,
        mut next: Revision,
        last: Revision,
    ) -> (Vec<Arc<KeyValue>>, usize) {
        let (mut changes, mut examined) = (Vec::new(), 0);
        while next <= last {
            let step;
            (step, next) = watch.scan(keyspace, next, last);
            assert!(next <= last + 1);
            assert!(step.events.iter().all(|event| event.kv.mod_revision < next));
            changes.extend(step.events.into_iter().map(|event| event.kv));
            examined += step.examined;
        }
        (changes, examined)
    }

    #[test]
    fn a_watch_examines_only_its_part_of_a_large_revision() {
        let mut keyspace = Keyspace::default();
        commit(&mut keyspace, [(0, false)]);
        commit(&mut keyspace, (0..20_000).map(|number| (number, true)));
        for (watch, events) in [
            (watch(KeyRange::single(key(777)), false, false), 1),
            (watch(KeyRange::prefix(b"/k/123"), true, false), 100),
            (watch(KeyRange::prefix(b"/k/"), false, true), 0),
        ] {
            let (changes, examined) = catch_up(&watch, &keyspace, 3, 3);
            assert_eq!((changes.len(), examined), (events, SEARCH_CHANGES + events));
        }
    }

    #[test]
    fn a_quiet_watch_skips_most_of_a_long_backlog() {
        let mut keyspace = Keyspace::default();
        (0..20_480).for_each(|number| commit(&mut keyspace, [(number, false)]));
        let quiet = watch(KeyRange::prefix(b"/quiet/"), false, false);
        let (changes, examined) = catch_up(&quiet, &keyspace, 1_000, keyspace.revision);
        assert_eq!((changes.len(), examined), (0, 26 + 19 * SEARCH_CHANGES));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn blocks_do_not_change_the_events_or_their_order(
            sizes in prop::collection::vec(prop_oneof![4 => 1..300_usize, 1 => 900..1200_usize], 8..24),
            watches in prop::collection::vec(any::<(u8, u8, bool, bool, [prop::sample::Index; 2])>(), 8),
            compacted in 1..6_i64,
        ) {
            let mut keyspace = Keyspace::default();
            for size in sizes {
                commit(&mut keyspace, (size..2 * size).map(|n| (n * 37 % 256, n % 3 == 0)));
            }
            keyspace.compacted = compacted;
            keyspace.sweep();
            let revisions: Vec<Revision> = keyspace.changes.keys().copied().collect();
            for (from, to, no_put, no_delete, [first, last]) in watches {
                let end = if from < to { key(to.into()) } else { vec![0; usize::from(to % 2)].into() };
                let watch = watch(KeyRange { key: key(from.into()), end }, no_put, no_delete);
                let (first, last) = (*first.get(&revisions[..3]), *last.get(&revisions[2..]));
                let all = keyspace.list_changes_from(first).take_while(|change| change.revision() <= last);
                let expected: Vec<_> = all.filter(|change| watch.matches(*change)).map(Version::to_shared).collect();
                prop_assert!(catch_up(&watch, &keyspace, first, last).0 == expected);
            }
        }
    }
}
