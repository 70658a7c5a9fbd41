//! Stores the current and past versions of v3 keys, indexes changes by revision for watches, and
//! frees old versions after a compaction.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use imbl::OrdMap;

use oxetcd_base::access::ranges::KeyRange;

use super::Error;
use super::blocks::Blocks;
use super::past::Past;
use super::version::{Changes, KeyValue, Revision, Version};
use crate::ClusterTime;

/// The number of key changes that one call of [`Keyspace::sweep`] processes when it frees compacted
/// versions. A call can exceed this number, because it never splits a revision.
const SWEEP_CHANGES: usize = 4096;

/// The smallest deletion for which [`Keyspace::reserve_tombstones`] rebuilds a map, in keys.
const REBUILD_KEYS_MIN: usize = 64;

/// The minimum age of the key versions that automatic compaction drops, unless the store is near
/// its quota.
const RETENTION: Duration = Duration::from_secs(600);

/// The threshold for automatic compaction. Once superseded key versions take more bytes than this,
/// the versions older than [`RETENTION`] are dropped.
const PAST_BYTES_MAX: usize = 64 << 20;

/// The precision with which automatic compaction knows the age of a revision. Revisions within one
/// such interval share a timestamp.
const MARK_INTERVAL: Duration = Duration::from_secs(10);

/// The versions of all keys. Current versions have their own map, so that a range read does not scan deleted keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Versions {
    pub(super) live: OrdMap<Bytes, Arc<KeyValue>>,
    past: OrdMap<Bytes, Past>,
}

/// The changes of several consecutive revisions, sorted so that a watch can search for its key
/// range.
#[derive(Clone, Debug, Default)]
pub(super) struct SortedChanges {
    pub(super) revisions: Vec<(Revision, Changes)>,
    /// The position of each change, as that of its revision in `revisions` and its own within that
    /// revision. First come the puts by key, and then the deletions by key.
    pub(super) order: Vec<(u32, u32)>,
}

/// The v3 keys with their history. A clone is cheap, and does not see later changes.
#[derive(Clone, Debug)]
pub struct Keyspace {
    pub(super) revision: Revision,
    /// The lowest revision that clients may read. As in etcd, it is -1 before the first compaction.
    pub(super) compacted: Revision,
    /// The revision of the last compaction that a client has requested, or -1, while an automatic
    /// compaction is ahead of it. Always `None` below cluster version 9.
    pub(super) requested: Option<Revision>,
    /// The revision up to which old key versions have been freed. Freeing runs in batches, so this
    /// can lag behind `compacted`. Running watches can still read the changes from this revision
    /// on.
    pub(super) swept: Revision,
    pub(super) versions: Versions,
    /// The key changes of each revision, in the order in which they were made. Compaction removes
    /// old revisions from this map.
    pub(super) changes: OrdMap<Revision, Changes>,
    pub(super) blocks: Blocks<SortedChanges>,
    /// A map from time to revision, which tells automatic compaction how old a revision is. Changes
    /// are grouped into periods of [`MARK_INTERVAL`], and each entry maps a period's end to the
    /// last revision in that period.
    pub(super) marks: OrdMap<ClusterTime, Revision>,
    live_bytes: usize,
    past_bytes: usize,
    /// The sum of the hashes of all key versions. It is part of the store hash that members
    /// compare.
    pub(super) hash: u64,
    /// The versions of a backup that is being restored. If set, `versions` lacks the keys that never
    /// had a lease, so the keyspace can delete leased keys and be encoded, but cannot serve.
    pub(super) encoded: Option<Arc<EncodedVersions>>,
}

/// The key versions of an image, as its records.
#[derive(Debug, Default)]
pub(super) struct EncodedVersions {
    pub(super) records: Vec<Bytes>,
    /// The number of live keys that are only in these records.
    pub(super) unindexed_keys: usize,
}

impl Default for Keyspace {
    fn default() -> Self {
        Self {
            revision: 1,
            compacted: -1,
            requested: None,
            swept: 0,
            versions: Versions::default(),
            changes: OrdMap::new(),
            blocks: Blocks::default(),
            marks: OrdMap::new(),
            live_bytes: 0,
            past_bytes: 0,
            hash: 0,
            encoded: None,
        }
    }
}

impl Versions {
    /// Returns the current version of each key in `range`, in key order.
    pub(super) fn current<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = &'a Arc<KeyValue>> {
        // Look a single key up directly, which is cheaper than a range iterator.
        let is_single = range.end.is_empty();
        let single = is_single.then(|| self.live.get(&*range.key)).flatten();
        let many = (!is_single).then(|| within(&self.live, range));
        let many = many.into_iter().flatten().map(|(_, version)| version);
        single.into_iter().chain(many)
    }

    /// Returns the keys in `range` as they were at `revision`, in key order.
    pub(super) fn at<'a>(
        &'a self,
        range: &'a KeyRange,
        revision: Revision,
    ) -> impl Iterator<Item = &'a Arc<KeyValue>> {
        self.scan(range, revision)
            .filter_map(|(_, version)| version)
    }

    /// Returns each key in `range` that has any version, in key order, with the version that was current at `revision`.
    ///
    /// It also yields the keys that did not exist then, so that the caller can bound its work.
    pub(super) fn scan<'a>(
        &'a self,
        range: &'a KeyRange,
        revision: Revision,
    ) -> impl Iterator<Item = (&'a Bytes, Option<&'a Arc<KeyValue>>)> {
        let mut live = within(&self.live, range).peekable();
        let mut past = within(&self.past, range).peekable();

        // Merge the two sorted maps to keep the key order.
        std::iter::from_fn(move || {
            let order = match (live.peek(), past.peek()) {
                (Some((first, _)), Some((second, _))) => first.cmp(second),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            let (newest, older) = match order {
                Ordering::Less => (live.next(), None),
                Ordering::Equal => (live.next(), past.next()),
                Ordering::Greater => (None, past.next()),
            };

            let key = newest.map(|(key, _)| key).or(older.map(|(key, _)| key))?;
            let older = || older.map(|(_, versions)| versions);
            let newest = newest.map(|(_, version)| version);
            Some((key, choose_version(newest, older, revision)))
        })
    }

    /// Returns the version of a key that was current at `revision`.
    pub(super) fn get_at(&self, key: &[u8], revision: Revision) -> Option<&Arc<KeyValue>> {
        choose_version(self.live.get(key), || self.past.get(key), revision)
    }

    /// Returns whether `range` has more than `count` current keys. With `with_past`, also returns
    /// true if more than `count` keys in `range` have old versions.
    pub(super) fn has_more_than(&self, range: &KeyRange, with_past: bool, count: usize) -> bool {
        self.current(range).nth(count).is_some()
            || with_past && within(&self.past, range).nth(count).is_some()
    }
}

/// Returns the version that was current at `revision`, given a key's live version and its past ones.
fn choose_version<'a>(
    live: Option<&'a Arc<KeyValue>>,
    past: impl FnOnce() -> Option<&'a Past>,
    revision: Revision,
) -> Option<&'a Arc<KeyValue>> {
    if live.is_some_and(|version| version.mod_revision <= revision) {
        return live;
    }

    past()?.find_at(revision)
}

fn within<'a, V>(
    map: &'a OrdMap<Bytes, V>,
    range: &'a KeyRange,
) -> impl Iterator<Item = (&'a Bytes, &'a V)> {
    let bounds = (Bound::Included(&*range.key), range.end_bound());
    let entries = (!range.is_empty()).then(|| map.range::<_, [u8]>(bounds));
    entries.into_iter().flatten()
}

impl Keyspace {
    /// Returns the revision of the last change.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the revision of the last compaction; -1 if there was none.
    pub fn compacted(&self) -> Revision {
        self.compacted
    }

    pub fn has_keys(&self, range: &KeyRange) -> bool {
        self.versions.current(range).next().is_some()
    }

    /// Examines the first `limit` keys in `range`, and returns those that have a lease.
    pub(crate) fn list_leased<'a>(
        &'a self,
        range: &'a KeyRange,
        limit: usize,
    ) -> impl Iterator<Item = &'a Arc<KeyValue>> {
        let first = self.versions.current(range).take(limit);
        first.filter(|version| version.lease != 0)
    }

    /// Returns the current version of each key in `range`, in key order.
    pub(crate) fn list_current<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = &'a Arc<KeyValue>> {
        self.versions.current(range)
    }

    /// Returns the version of a key that was current at `revision`.
    pub(crate) fn find_at(&self, key: &[u8], revision: Revision) -> Option<&KeyValue> {
        self.versions.get_at(key, revision).map(Arc::as_ref)
    }

    /// Returns the revision of the last put or deletion of `key` at or before revision `limit`.
    /// Returns `None` if there was none, or if compaction has freed it.
    pub(crate) fn find_last_change(&self, key: &[u8], limit: Revision) -> Option<Revision> {
        let live = self.versions.live.get(key).map(Version::Put);
        let past = self.versions.past.get_key_value(key).into_iter();
        live.into_iter()
            .chain(past.flat_map(|(key, past)| past.newest_first(key)))
            .map(Version::revision)
            .find(|revision| *revision <= limit)
    }

    /// Lists the keys with the prefix `start` that were put or deleted after the revision `after`. Skips keys with a lease.
    pub(crate) fn list_unleased_changes(&self, start: &[u8], after: Revision) -> Vec<Bytes> {
        let range = KeyRange::prefix(start);
        let put = self
            .list_current(&range)
            .filter(|version| version.mod_revision > after && version.lease == 0);

        let deleted = within(&self.versions.past, &range).filter_map(|(key, versions)| {
            let mut newest_first = versions.newest_first(key);
            let last = newest_first.next()?;
            let was_leased =
                matches!(newest_first.next(), Some(Version::Put(put)) if put.lease != 0);
            let is_deleted_since = last.is_tombstone() && last.revision() > after;
            (is_deleted_since && !was_leased).then_some(key)
        });

        put.map(|version| &version.key)
            .chain(deleted)
            .cloned()
            .collect()
    }

    /// Lists the keys in `range` that were put or deleted after the revision `after`. A key can
    /// appear twice.
    pub(crate) fn list_written<'a>(
        &'a self,
        range: &'a KeyRange,
        after: Revision,
    ) -> impl Iterator<Item = &'a Bytes> {
        let live = within(&self.versions.live, range).map(|(_, put)| Version::Put(put));
        let past = within(&self.versions.past, range)
            .filter_map(|(key, versions)| versions.newest_first(key).next());
        live.chain(past)
            .filter(move |version| version.revision() > after)
            .map(Version::key)
    }

    /// Returns the retained key versions that were written at `first` or later, in their order.
    pub(crate) fn list_changes_from(&self, first: Revision) -> impl Iterator<Item = Version<'_>> {
        let revisions = self.changes.range(first..);
        revisions.flat_map(|(revision, changes)| changes.versions(*revision))
    }

    /// Returns whether compaction has finished freeing the old versions before `revision`.
    pub fn is_swept_to(&self, revision: Revision) -> bool {
        self.swept >= revision
    }

    /// Returns the number of key versions written after `revision`, divided by the batch size of
    /// `sweep`. This estimates how many sweeps are needed to keep up with those writes.
    pub fn count_sweep_steps(&self, revision: Revision) -> usize {
        let later = self.changes.range(revision + 1..);
        later.map(|(_, changes)| changes.len()).sum::<usize>() / SWEEP_CHANGES
    }

    /// Returns the number of keys that exist at the current revision.
    pub fn count(&self) -> usize {
        let unindexed = self.encoded.as_ref().map_or(0, |all| all.unindexed_keys);
        self.versions.live.len() + unindexed
    }

    /// Returns the size in bytes that counts towards the quota. It includes both current and old
    /// versions.
    pub fn bytes(&self) -> usize {
        self.live_bytes + self.past_bytes
    }

    /// Returns the total size of the keys' old versions, in bytes. A compaction can free this
    /// space.
    pub fn past_bytes(&self) -> usize {
        self.past_bytes
    }

    pub(super) fn check_readable(&self, revision: Revision) -> Result<(), Error> {
        if revision > self.revision {
            Err(Error::FutureRevision)
        } else if revision < self.compacted {
            Err(Error::Compacted)
        } else {
            Ok(())
        }
    }

    /// Adds the newest version of a key, and returns the version that it replaces. Call [`Keyspace::commit`] afterwards.
    pub(super) fn insert(&mut self, version: Version<'_>) -> Option<Arc<KeyValue>> {
        let (hash, bytes) = version.expand(|version| (version.hash(), version.bytes()));
        self.hash = self.hash.wrapping_add(hash);

        let Versions { live, past } = &mut self.versions;
        let key = version.key();
        let (previous, tombstone) = match version {
            Version::Put(put) => {
                self.live_bytes += bytes;
                (live.insert(key.clone(), put.clone()), None)
            }
            Version::Tombstone(..) => {
                self.past_bytes += bytes;
                (live.remove(key), Some(version))
            }
        };
        let previous_bytes = previous.as_deref().map_or(0, KeyValue::bytes);
        self.live_bytes -= previous_bytes;
        self.past_bytes += previous_bytes;

        if previous.is_some() || tombstone.is_some() {
            let add_to = |past: &mut Past| {
                let ended = previous.iter().map(Version::Put).chain(tombstone);
                ended.for_each(|version| past.push(version));
            };
            if let Some(known) = past.get_mut(key) {
                add_to(known);
            } else {
                let mut new = Past::EMPTY;
                add_to(&mut new);
                past.insert(key.clone(), new);
            }
        }
        previous
    }

    /// Prepares the deletion of `keys`, which should be sorted. Each of them must then be deleted.
    ///
    /// Inserting sorted keys one by one leaves a map's nodes half empty. So if the keys are many, this
    /// rebuilds the map of past versions with full nodes, which have an entry for each key.
    pub(super) fn reserve_tombstones<'a>(
        &mut self,
        keys: impl ExactSizeIterator<Item = &'a Bytes>,
    ) {
        let past = &self.versions.past;
        if keys.len() < REBUILD_KEYS_MIN.max(past.len() / 2) {
            return;
        }

        let known = past.iter().map(|(key, past)| (key.clone(), past.clone()));
        let new = keys.filter(|key| !past.contains_key(*key));
        let mut known = known.peekable();
        let mut new = new.map(|key| (key.clone(), Past::EMPTY)).peekable();
        let merged = std::iter::from_fn(move || {
            let precedes = |(key, _): &(Bytes, _)| new.peek().is_none_or(|(next, _)| key < next);
            known.next_if(precedes).or_else(|| new.next())
        });
        self.versions.past = merged.collect();
    }

    /// Commits `changes`, the key versions that were just inserted, as the next revision. Also
    /// records the revision's approximate time, so that automatic compaction can tell its age.
    pub(super) fn commit(&mut self, changes: Changes, now: ClusterTime) {
        self.revision += 1;
        self.record(self.revision, changes);

        let end = match self.marks.get_max() {
            Some(&(end, _)) if now <= end => end,
            Some(_) | None => {
                // Drop obsolete entries from `marks`, which maps times to revisions. Of the entries
                // older than `RETENTION`, automatic compaction needs only the newest.
                while (self.marks.keys().nth(1)).is_some_and(|end| now.since(*end) >= RETENTION) {
                    self.marks = self.marks.without_min().1;
                }
                now.plus(MARK_INTERVAL)
            }
        };
        self.marks.insert(end, self.revision);
    }

    /// Appends the changes of `revision` to the history. `revision` must be higher than all
    /// recorded revisions.
    pub(super) fn record(&mut self, revision: Revision, changes: Changes) {
        self.blocks.add(revision, changes.len());

        // Append with `extend`, which fills the map's nodes, where `insert` would leave them half
        // empty. It does so only for an iterator of unknown length.
        let mut entry = Some((revision, changes));
        self.changes.extend(std::iter::from_fn(|| entry.take()));
    }

    /// Makes the revisions before `revision` unreadable. [`Keyspace::sweep`] frees their memory.
    ///
    /// Succeeds also if only an automatic compaction has passed `revision`, because etcd would have
    /// made none.
    pub(super) fn compact(&mut self, revision: Revision) -> Result<(), Error> {
        if revision <= self.requested.unwrap_or(self.compacted) {
            return Err(Error::Compacted);
        }
        if revision < self.compacted {
            self.requested = Some(revision);
            return Ok(());
        }

        self.check_readable(revision)?;
        self.compacted = revision;
        self.requested = None;
        Ok(())
    }

    /// Compacts like [`Keyspace::compact`], but lets clients still request the revisions that this
    /// compaction passes.
    pub(super) fn compact_automatically(&mut self, revision: Revision) -> Result<(), Error> {
        if revision <= self.compacted {
            return Err(Error::Compacted);
        }

        self.check_readable(revision)?;
        self.requested.get_or_insert(self.compacted);
        self.compacted = revision;
        Ok(())
    }

    /// Returns the revision for an automatic compaction, or `None` if none is due. One is due if
    /// superseded key versions take more than [`PAST_BYTES_MAX`], and some are older than
    /// [`RETENTION`].
    pub fn aged_compaction(&self, now: ClusterTime) -> Option<Revision> {
        if self.past_bytes <= PAST_BYTES_MAX {
            return None;
        }
        self.aged_revision(now)
    }

    /// Returns the newest revision that is older than [`RETENTION`]. Returns `None` if there is
    /// none, or if that revision is already compacted.
    pub(super) fn aged_revision(&self, now: ClusterTime) -> Option<Revision> {
        let aged = self.marks.iter();
        let (_, revision) = aged.rev().find(|(end, _)| now.since(**end) >= RETENTION)?;
        (*revision > self.compacted).then_some(*revision)
    }

    /// Frees the next batch of key versions that a compaction has made unreadable, and advances
    /// `self.swept`. The state after sweeping up to a given revision does not depend on the batch
    /// sizes.
    pub(super) fn sweep(&mut self) {
        assert!(self.encoded.is_none(), "encoded versions cannot be swept");
        let Some(end) = self.find_sweep_end() else {
            return;
        };
        self.swept = end;
        self.blocks.remove_before(self.swept);

        let reached = self.changes.range(..=self.swept);
        let reached: Vec<_> = reached
            .map(|(at, changes)| (*at, changes.clone()))
            .collect();
        for (revision, changes) in reached {
            for change in changes.versions(revision) {
                self.prune(change.key());
            }
            // Keep the changes at exactly `self.swept`, because a watch may still start at that
            // revision, and must get the deletions made in it.
            if revision < self.swept {
                self.changes.remove(&revision);
            }
        }
    }

    /// Returns the revision that the next sweep reaches, or `None` if there is nothing to free.
    fn find_sweep_end(&self) -> Option<Revision> {
        if self.swept >= self.compacted {
            return None;
        }

        let mut count = 0;
        let mut later = self.changes.range(self.swept + 1..=self.compacted);
        let batch_end = later.find(|(_, changes)| {
            count += changes.len();
            count >= SWEEP_CHANGES
        });
        Some(batch_end.map_or(self.compacted, |(at, _)| *at))
    }

    /// Returns the number of key changes that the next sweep processes.
    pub(crate) fn count_next_sweep(&self) -> usize {
        let reached = self.find_sweep_end().map(|end| self.changes.range(..=end));
        let reached = reached.into_iter().flatten();
        reached.map(|(_, changes)| changes.len()).sum()
    }

    /// Frees the compacted versions of `key`. Keeps the versions that a read or watch at revision
    /// `self.swept` or later still needs.
    fn prune(&mut self, key: &Bytes) {
        let Versions {
            live,
            past: past_by_key,
        } = &mut self.versions;
        let Some(past) = past_by_key.get_mut(key) else {
            return;
        };

        while let Some(oldest) = past.get(key, 0) {
            let next = past.get(key, 1).or_else(|| live.get(key).map(Version::Put));
            let is_hidden =
                oldest.is_tombstone() || next.is_some_and(|next| next.revision() <= self.swept);
            if oldest.revision() >= self.swept || !is_hidden {
                return;
            }

            let (hash, bytes) = oldest.expand(|version| (version.hash(), version.bytes()));
            self.past_bytes -= bytes;
            self.hash = self.hash.wrapping_sub(hash);
            past.remove_oldest();
        }

        past_by_key.remove(key);
    }

    /// Advances to `revision`, and marks all earlier revisions as compacted.
    ///
    /// A restore uses this to make clients list their keys again, because they may have seen
    /// revisions that the backup lacks.
    pub(super) fn skip_to(&mut self, revision: Revision) {
        self.revision = revision;
        self.compacted = revision;
        self.requested = None;
    }

    /// Returns the key versions that predate the retained history (`changes`). There is at most one
    /// per key.
    pub(super) fn base(&self) -> impl Iterator<Item = Version<'_>> {
        let past = self.versions.past.iter();
        past.filter_map(|(key, versions)| versions.get(key, 0))
            .chain(self.versions.live.values().map(Version::Put))
            // Before the first sweep there are none, and encoded versions already include them.
            .take_while(|_| self.swept > 0 && self.encoded.is_none())
            .filter(|version| version.revision() < self.swept)
    }

    /// Returns a hash of the v3 keys as they were at `revision`. No compaction changes it. The cost is proportional to
    /// the size of the keys.
    ///
    /// # Errors
    ///
    /// [`Error::Compacted`], [`Error::FutureRevision`]: the revision cannot be read.
    pub fn hash_at(&self, revision: Revision) -> Result<u64, Error> {
        self.check_readable(revision)?;
        let all = KeyRange {
            key: Bytes::new(),
            end: Bytes::from_static(&[0]),
        };
        let versions = self.versions.at(&all, revision);
        Ok(versions.fold(0, |sum, version| version.hash().wrapping_add(sum)))
    }
}
