//! The policy that decides when this member takes a snapshot.

use std::time::Duration;

use tokio::sync::oneshot;

use oxetcd_base::util::backoff::Backoff;
use oxetcd_store::Store;

use super::apply::Applier;
use crate::consensus::settings::Settings;
use crate::wal::SnapshotMeta;

/// The log size, in bytes, above which a snapshot may be taken before the configured number of
/// entries is reached. This limits disk use, because the write-ahead log can be truncated only
/// after a snapshot.
const LOG_BYTES_MAX: u64 = 64 << 20;

/// The log size that a periodic snapshot normally waits for, as a multiple of the last snapshot's
/// size. A higher factor means fewer snapshots, but more log to replay at a restart.
const LOG_SIZE_FACTOR: u64 = 4;

/// The limit for overwritten or deleted data on disk, as a fraction of the store's size: 5 means
/// one fifth. The limit is never below [`LOG_BYTES_MAX`].
///
/// Reaching the limit triggers a snapshot, so that a restart does not have to load that data.
const OBSOLETE_DIVISOR: u64 = 5;

/// The limit for the memory of the log since the last snapshot, as a fraction of the member's
/// capacity. A start reads that log, and a leader keeps it while a follower is down.
const LOG_MEMORY_DIVISOR: u64 = 8;

/// The least value of that limit, in bytes.
const LOG_MEMORY_MIN: u64 = 16 << 20;

/// The approximate memory of a log entry besides its payload, in bytes.
const ENTRY_BYTES: u64 = 192;

/// Minimum number of bytes by which the store must shrink to trigger a snapshot. The store must also have halved in size.
const SHRUNK_BYTES_MIN: u64 = 8 << 20;

/// The backoff between attempts to free space on a full disk by taking a snapshot. Any new log
/// entry, such as a delete, resets the backoff.
const DISK_FULL_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));

/// The retry delay after a failed snapshot. It grows with each further failure, up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);

const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// A snapshot to encode and write on a background thread.
pub struct SnapshotJob {
    /// The Raft index and term of the snapshot's last entry, and the cluster's membership at that
    /// index.
    pub meta: SnapshotMeta,
    /// A copy-on-write clone of the store at the snapshot's index.
    pub store: Store,
}

/// The state that decides when to take a snapshot. A periodic snapshot is due when the Raft log has
/// grown large, or when much of the data on disk has been overwritten or deleted.
pub(crate) struct SnapshotSchedule {
    every: Option<u64>,
    /// The index of the last snapshot that was started.
    last_index: u64,
    /// The index of the last snapshot that is on disk.
    durable_index: u64,
    last_bytes: u64,
    log_bytes: u64,
    /// The size of the largest store that this member's memory holds.
    capacity: u64,
    /// The part of the capacity that was unused when the last snapshot was started.
    spare_bytes: u64,
    /// The current size of the store, as computed by [`total_bytes`].
    store_bytes: u64,
    /// The size of the store when the last snapshot was started.
    last_store_bytes: u64,
    /// The pending client requests for a snapshot, each with the log index that the snapshot must
    /// cover.
    waiting: Vec<(u64, oneshot::Sender<bool>)>,
    running: bool,
    /// The time at which the last snapshot was started.
    started: Duration,
    /// The number of consecutive failed snapshots.
    failures: u32,
    /// Whether the last snapshot was needed rather than routine: to catch up a follower, free disk
    /// space or replace a damaged file. A leader that repeatedly fails to write a needed snapshot
    /// transfers leadership, so that another member can serve lagging followers.
    is_needed: bool,
    /// Whether to take a snapshot even if the last one is recent. Set when a follower needs a
    /// snapshot, or to free disk space.
    wanted: bool,
    /// Whether the last snapshot's file is damaged.
    is_damaged: bool,
    /// The last attempt to free space on a full disk by writing a snapshot. A snapshot allows older
    /// log entries to be deleted.
    for_space: Option<SpaceAttempt>,
    /// A durable snapshot that is not yet recorded in the write-ahead log.
    unrecorded_snapshot: Option<SnapshotMeta>,
}

/// An attempt to free space on a full disk by writing a snapshot.
#[derive(Clone, Copy)]
struct SpaceAttempt {
    at: Duration,
    /// The applied index at the time of the attempt.
    index: u64,
    /// The number of consecutive attempts at `index`, including this attempt.
    count: u32,
}

impl SnapshotSchedule {
    /// Creates the schedule of a member whose last snapshot is at Raft index `last`. `store_bytes`
    /// is the store's size, as computed by [`total_bytes`].
    pub(crate) fn new(settings: &Settings, last: u64, store_bytes: u64) -> Self {
        let every = settings.snapshot_every;
        Self {
            every,
            last_index: last,
            durable_index: last,
            last_bytes: 0,
            log_bytes: 0,
            capacity: settings.capacity.unwrap_or(u64::MAX),
            spare_bytes: 0,
            store_bytes,
            last_store_bytes: store_bytes,
            waiting: Vec::new(),
            running: false,
            started: Duration::ZERO,
            failures: 0,
            is_needed: false,
            wanted: false,
            is_damaged: false,
            for_space: None,
            unrecorded_snapshot: None,
        }
    }

    /// Adds `bytes` of applied entries to the log size, and records the store's new [size](total_bytes).
    pub(crate) fn add_applied(&mut self, bytes: u64, store_bytes: u64) {
        self.log_bytes += bytes;
        self.store_bytes = store_bytes;
    }

    /// Requests a snapshot that covers the log up to `index`. `response` receives true once the
    /// snapshot is on disk and replaces that part of the log, or false if it cannot be written.
    pub(crate) fn request_up_to(&mut self, index: u64, response: oneshot::Sender<bool>) {
        self.waiting.retain(|(_, response)| !response.is_closed());
        self.waiting.push((index, response));
        if self.unrecorded_snapshot.is_none() {
            self.respond(self.durable_index, true);
        }
    }

    fn respond(&mut self, up_to: u64, is_written: bool) {
        for (_, response) in self.waiting.extract_if(.., |(index, _)| *index <= up_to) {
            // Ignore the error, because the caller may have stopped waiting.
            let _ = response.send(is_written);
        }
    }

    /// Records that a follower needs a newer snapshot.
    pub(crate) fn request(&mut self) {
        self.wanted = true;
    }

    /// Requests a rewrite of the last snapshot, because a follower needs it and the snapshot file
    /// is damaged.
    pub(crate) fn request_again(&mut self) {
        self.is_damaged = true;
    }

    /// Requests a snapshot to free space on a full disk. A snapshot omits deleted keys, and lets
    /// the log be truncated. Requests that come too often are ignored.
    pub(crate) fn request_for_space(&mut self, index: u64, now: Duration) {
        // Increase the delay after each attempt. Reset the delay once a new log entry has been
        // applied.
        let repeated = self.for_space.filter(|last| last.index == index);
        let earlier = repeated.map_or(0, |last| last.count);
        let delay = DISK_FULL_BACKOFF.delay_after(earlier);
        let is_early = self
            .for_space
            .is_some_and(|last| now.saturating_sub(last.at) < delay);

        if !is_early && !self.running && index > self.durable_index {
            self.wanted = true;
            self.for_space = Some(SpaceAttempt {
                at: now,
                index,
                count: earlier.saturating_add(1),
            });
        }
    }

    /// Returns a job that writes a snapshot, if a snapshot is due. `term` is the term of the last
    /// applied entry.
    pub(crate) fn take_due(
        &mut self,
        applier: &Applier,
        term: u64,
        now: Duration,
    ) -> Option<SnapshotJob> {
        let index = applier.applied_index();
        if !self.is_due(index, now) {
            return None;
        }

        self.running = true;
        self.started = now;
        self.is_needed = self.wanted || self.is_damaged;
        self.wanted = false;
        self.is_damaged = false;
        self.last_index = index;
        self.log_bytes = 0;
        self.last_store_bytes = self.store_bytes;

        let configuration = applier.configuration().clone();
        let store = applier.with_store(Store::clone);
        let used = total_bytes(&store) + store.count_index_bytes() as u64;
        self.spare_bytes = self.capacity.saturating_sub(used);
        Some(SnapshotJob {
            meta: SnapshotMeta {
                index,
                term,
                configuration,
            },
            store,
        })
    }

    /// Returns whether to start a snapshot now, given the applied log index `index`. If a requested
    /// snapshot has failed, it becomes due again after a delay, even without new writes.
    pub(crate) fn is_due(&self, index: u64, now: Duration) -> bool {
        let is_awaited = |(index, _): &(u64, _)| *index > self.durable_index;
        let wanted =
            self.wanted && index > self.durable_index || self.waiting.iter().any(is_awaited);

        let pause = match self.failures {
            0 => Duration::ZERO,
            failures => RETRY_PAUSE_MAX.min(RETRY_PAUSE_MIN * failures),
        };
        let is_early = now.saturating_sub(self.started) < pause;

        !self.running
            && !is_early
            && (wanted || self.is_damaged || self.is_enough(index - self.last_index))
    }

    /// Returns whether a periodic snapshot is due. `entries` is the number of log entries since the
    /// last snapshot.
    fn is_enough(&self, entries: u64) -> bool {
        let is_long = |every| entries >= every || self.log_bytes >= LOG_BYTES_MAX;
        // Wait until the log is large relative to the last snapshot. This keeps the cost of
        // snapshots proportional to the amount of data written.
        let share = self.last_bytes.saturating_mul(LOG_SIZE_FACTOR);
        // Cap the required log size at `LOG_BYTES_MAX`, or at the last snapshot's size if that is
        // larger.
        let bytes = self.last_bytes.max(share.min(LOG_BYTES_MAX));
        let fills_memory = self.count_log_memory(entries) >= self.log_memory_max();
        let is_enough =
            |every| is_long(every) && self.log_bytes >= bytes || fills_memory || self.is_obsolete();
        entries > 0 && self.every.is_some_and(is_enough)
    }

    /// Returns whether the entries up to `index` have used up the memory that the running snapshot
    /// leaves. Its clone keeps all data that they replace, so each needs new memory until it is done.
    ///
    /// A leader needs that memory twice, because it also keeps the entries for lagging followers.
    pub(crate) fn is_outpaced(&self, index: u64, leads: bool) -> bool {
        let copies = if leads { 2 } else { 1 };
        let available = self.spare_bytes.saturating_add(self.log_memory_max());
        self.running && copies * self.count_log_memory(index - self.last_index) >= available
    }

    /// Returns the memory of the log since the last snapshot, which has this number of entries.
    fn count_log_memory(&self, entries: u64) -> u64 {
        self.log_bytes + entries * ENTRY_BYTES
    }

    /// Returns the memory of the log at which a snapshot is due, however large the last one was.
    fn log_memory_max(&self) -> u64 {
        (self.capacity / LOG_MEMORY_DIVISOR).max(LOG_MEMORY_MIN)
    }

    /// Returns whether much of the data in the last snapshot and the log has since been overwritten, deleted or compacted.
    fn is_obsolete(&self) -> bool {
        let shrunk = self.last_store_bytes.saturating_sub(self.store_bytes);
        let obsolete = (self.last_store_bytes + self.log_bytes).saturating_sub(self.store_bytes);
        shrunk >= SHRUNK_BYTES_MIN.max(self.store_bytes)
            || obsolete >= LOG_BYTES_MAX.max(self.store_bytes / OBSOLETE_DIVISOR)
    }

    /// Records that the snapshot `meta` is durable. `bytes` is its file size.
    pub(crate) fn record_written(&mut self, meta: SnapshotMeta, bytes: u64) {
        self.running = false;
        self.failures = 0;
        self.last_bytes = bytes;
        self.durable_index = meta.index;
        self.unrecorded_snapshot = Some(meta);
    }

    /// Records that the last snapshot's damaged file was rewritten. `bytes` is the new file size.
    pub(crate) fn record_rewritten(&mut self, bytes: u64) {
        self.running = false;
        self.failures = 0;
        self.last_bytes = bytes;
    }

    /// Records that writing a snapshot failed. It is retried after a delay if a snapshot is still due or requested.
    pub(crate) fn record_failed(&mut self) {
        self.running = false;
        self.failures = self.failures.saturating_add(1);
        self.respond(u64::MAX, false);
    }

    /// Records that the snapshot job has ended with an obsolete result, because the leader has sent
    /// a newer snapshot in the meantime.
    pub(crate) fn record_outdated(&mut self) {
        self.running = false;
    }

    /// Returns whether at least two snapshots in a row have failed, and the last one was needed to
    /// catch up a follower or to free disk space.
    pub(crate) fn is_stuck(&self) -> bool {
        self.failures >= 2 && self.is_needed
    }

    /// Records that the leader's snapshot was installed. `store_bytes` is the [size](total_bytes) of the new store.
    pub(crate) fn record_installed(&mut self, meta: &SnapshotMeta, store_bytes: u64) {
        self.last_index = meta.index;
        self.durable_index = meta.index;
        self.log_bytes = 0;
        self.store_bytes = store_bytes;
        self.last_store_bytes = store_bytes;
        self.unrecorded_snapshot = None;
        self.respond(meta.index, true);
    }

    /// Returns whether a snapshot is being written.
    pub(crate) fn is_running(&self) -> bool {
        self.running
    }

    /// Returns whether a durable snapshot still has to be recorded in the write-ahead log.
    pub(crate) fn has_note(&self) -> bool {
        self.unrecorded_snapshot.is_some()
    }

    /// Takes the metadata of a newly written snapshot, which the caller must record in the WAL.
    /// Also notifies the clients that wait for that snapshot.
    pub(crate) fn take_note(&mut self) -> Option<SnapshotMeta> {
        let meta = self.unrecorded_snapshot.take()?;
        self.respond(meta.index, true);
        Some(meta)
    }
}

/// Returns the size of a store including its history, in bytes. This approximates both its snapshot size and its memory use.
pub(crate) fn total_bytes(store: &Store) -> u64 {
    let size = store.size();
    (size.bytes + size.event_bytes + store.count_audit_bytes()) as u64
}

#[cfg(test)]
mod tests {
    use oxetcd_base::cluster::{ClusterId, MemberId};

    use super::*;

    #[test]
    fn due_by_number_and_by_size() {
        let member = MemberId::new(1).expect("not zero");
        let cluster = ClusterId::new(9).expect("not zero");
        let mut settings = Settings::new(cluster, member, 1);
        settings.snapshot_every = Some(100);
        let mut snapshots = SnapshotSchedule::new(&settings, 0, 0);
        snapshots.add_applied(LOG_BYTES_MAX - 1, LOG_BYTES_MAX);
        assert!(snapshots.is_enough(100));
        assert!(!snapshots.is_enough(99));
        snapshots.add_applied(1, LOG_BYTES_MAX);
        assert!(snapshots.is_enough(1), "few entries, but large ones");
        snapshots.last_bytes = LOG_BYTES_MAX * 2;
        assert!(
            !snapshots.is_enough(100),
            "the image is larger than the log"
        );
        (snapshots.last_bytes, snapshots.log_bytes) = (1000, 1000 * LOG_SIZE_FACTOR - 1);
        assert!(!snapshots.is_enough(100), "the log is short");
        snapshots.add_applied(1, LOG_BYTES_MAX);
        assert!(snapshots.is_enough(100));

        settings.snapshot_every = None;
        let mut never = SnapshotSchedule::new(&settings, 0, 0);
        never.add_applied(LOG_BYTES_MAX, 0);
        assert!(!never.is_enough(100));
    }

    fn schedule(store_bytes: u64) -> SnapshotSchedule {
        let member = MemberId::new(1).expect("not zero");
        let cluster = ClusterId::new(9).expect("not zero");
        let mut snapshots =
            SnapshotSchedule::new(&Settings::new(cluster, member, 1), 5, store_bytes);
        snapshots.last_bytes = store_bytes;
        snapshots
    }

    #[test]
    fn due_when_much_of_the_disk_is_obsolete() {
        // The store at the last snapshot, the log since, and the store now, in MiB.
        for (before, log, now, is_due) in [
            (256, 24, 4, true),
            (20, 0, 10, true),
            (20, 0, 11, false),
            (7, 0, 0, false),
            (1000, 900, 1900, false),
            (1000, 199, 1000, false),
            (1000, 200, 1000, true),
            (1000, 0, 800, true),
            (100, 63, 100, false),
        ] {
            let mut snapshots = schedule(before << 20);
            snapshots.add_applied(log << 20, now << 20);
            let found = snapshots.is_due(6, Duration::ZERO);
            assert_eq!(found, is_due, "{before} {log} {now}");
        }
    }

    #[test]
    fn due_before_the_log_outgrows_the_memory() {
        let member = MemberId::new(1).expect("not zero");
        let cluster = ClusterId::new(9).expect("not zero");
        let mut settings = Settings::new(cluster, member, 1);
        settings.capacity = Some(256 << 20);

        for (entries, log_mib, is_due) in [(100, 31, false), (100, 32, true), (150_000, 8, true)] {
            let mut snapshots = SnapshotSchedule::new(&settings, 0, 200 << 20);
            snapshots.last_bytes = 200 << 20;
            snapshots.add_applied(log_mib << 20, 200 << 20);
            assert_eq!(snapshots.is_enough(entries), is_due, "{entries} {log_mib}");
        }
    }

    #[test]
    fn a_caller_waits_until_a_snapshot_with_its_index_replaces_the_log() {
        let mut snapshots = schedule(0);
        let [mut old, mut new, mut later] = [5, 6, 7].map(|index| {
            let (response, receiver) = oneshot::channel();
            snapshots.request_up_to(index, response);
            receiver
        });
        assert_eq!(old.try_recv(), Ok(true));
        let meta = SnapshotMeta {
            index: 6,
            ..SnapshotMeta::default()
        };
        snapshots.record_written(meta, 1);
        assert!(new.try_recv().is_err());
        snapshots.take_note();
        assert_eq!(new.try_recv(), Ok(true));
        assert!(snapshots.is_due(7, Duration::ZERO));
        snapshots.record_failed();
        assert_eq!(later.try_recv(), Ok(false));
        assert!(!snapshots.is_due(7, RETRY_PAUSE_MAX));
    }

    #[test]
    fn on_a_full_disk_a_snapshot_is_tried_again_and_sooner_after_deletes() {
        let member = MemberId::new(1).expect("not zero");
        let cluster = ClusterId::new(9).expect("not zero");
        let mut snapshots = SnapshotSchedule::new(&Settings::new(cluster, member, 1), 5, 0);
        let mut attempts = Vec::new();
        for second in 0..60 {
            // A delete is applied after 40 seconds.
            let index = if second < 40 { 6 } else { 7 };
            snapshots.request_for_space(index, Duration::from_secs(second));
            if std::mem::take(&mut snapshots.wanted) {
                attempts.push(second);
            }
        }
        assert_eq!(attempts, [0, 10, 30, 40, 50]);
        snapshots.durable_index = 7;
        snapshots.request_for_space(7, Duration::from_secs(1000));
        assert!(!snapshots.wanted, "there is none newer");
    }

    #[test]
    fn a_failed_snapshot_is_retried_for_a_follower_that_needs_it() {
        let member = MemberId::new(1).expect("not zero");
        let cluster = ClusterId::new(9).expect("not zero");
        let mut snapshots = SnapshotSchedule::new(&Settings::new(cluster, member, 1), 5, 0);
        let now = Duration::from_secs(5);
        snapshots.request();
        assert!(!snapshots.is_due(5, Duration::ZERO), "there is none newer");
        assert!(snapshots.is_due(6, now));
        // It is started, and fails; nothing is written meanwhile.
        (snapshots.running, snapshots.wanted, snapshots.last_index) = (true, false, 6);
        snapshots.record_failed();
        assert!(!snapshots.is_due(6, now));
        snapshots.request();
        assert!(snapshots.is_due(6, now));
        // Not at once: the disk may be full.
        snapshots.started = now;
        assert!(!snapshots.is_due(6, now + RETRY_PAUSE_MIN / 2));
        snapshots.failures = 1000;
        assert!(!snapshots.is_due(6, now + RETRY_PAUSE_MIN));
        assert!(snapshots.is_due(6, now + RETRY_PAUSE_MAX));
        let meta = SnapshotMeta {
            index: 6,
            ..SnapshotMeta::default()
        };
        snapshots.record_written(meta, 1);
        assert!(!snapshots.is_due(6, now));
    }
}
