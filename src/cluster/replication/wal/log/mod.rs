//! The write-ahead log: hard state, entries and snapshot metadata, durable in order, with one record and one
//! sync per batch. Synchronous, and owned by one thread.

mod active;
pub mod batch;
pub mod entry;
pub mod intact;
pub(super) mod preallocated;
pub(super) mod record;
pub mod recover;
pub(super) mod segment;
pub(super) mod state;
mod witness;

use std::collections::VecDeque;
use std::sync::Arc;

use super::disk::presence::Presence;
use super::disk::{Disk, is_full};
use super::error::StorageError;
use super::snapshot;
use active::{Active, create_segment, reopen};
use batch::{Batch, Part};
use entry::HardState;
use preallocated::Preallocated;
use record::{HEADER_BYTES, RecordLookup, find};
use recover::{Recovered, SealedSegment};
use segment::{FOLDER, Segment, segment_name};
use state::State;
use witness::LogEnd;

/// The default length of a segment, in bytes. A record that does not fit gets a longer segment.
pub const SEGMENT_BYTES: u64 = 16 << 20;

/// The part of a segment that is kept for votes when the disk is full: one in so many.
const VOTES_SHARE: u64 = 16;

/// The part of a segment that no entry uses, so that the log can record a snapshot without a new segment: one in so many.
const SNAPSHOTS_SHARE: u64 = 4096;

/// The options of the log.
#[derive(Clone, Copy, Debug)]
pub struct LogOptions {
    /// The length of a segment, in bytes; at most 128 MiB, since longer ones are refused when read.
    pub segment_bytes: u64,
    /// A random number, a new one each time the log is opened.
    pub seed: u64,
}

impl LogOptions {
    /// Options with segments of [`SEGMENT_BYTES`].
    pub fn new(seed: u64) -> Self {
        Self {
            segment_bytes: SEGMENT_BYTES,
            seed,
        }
    }
}

/// The log. After a failed write or sync it refuses further writes: what is durable is no longer known, and
/// the process must end.
pub struct Wal<D: Disk> {
    disk: D,
    options: LogOptions,
    state: State,
    /// Whether the commit index in `state` is newer than the one on disk.
    is_commit_ahead: bool,
    /// The sequence of the next record.
    sequence: u64,
    sealed: VecDeque<SealedSegment>,
    active: Active<D::File>,
    end: LogEnd,
    presence: Arc<Presence>,
    preallocated: Preallocated<D>,
    /// The error of the write or sync that failed.
    failed: Option<String>,
    /// A batch of which only some parts are written, because the disk was full.
    unfinished: Option<Unfinished>,
    /// Whether the last record was not begun, because the next segment could not be created.
    lacks_segment: bool,
    buffer: Vec<u8>,
}

/// The progress of a partly written batch.
#[derive(Clone)]
struct Unfinished {
    /// The number of parts that are written.
    written: usize,
    /// The number of entries in those parts.
    entries: usize,
    /// A snapshot of the batch that is written first, as a part of its own.
    snapshot: Option<Batch>,
    /// The hard state before the batch.
    hard_state: HardState,
    /// The last entry before it.
    last_index: u64,
}

impl<D: Disk> Wal<D> {
    /// Create an empty log, before the directory gets its member file. An existing log that was never written
    /// to is kept.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Damaged`]: there is a log with records, which belongs to an unknown member.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn create(disk: &D, options: LogOptions) -> Result<(), StorageError> {
        let create = |folder| {
            let error = StorageError::io(disk, "create", folder);
            disk.make_folder(folder).map_err(error)
        };
        create(FOLDER)?;
        create(snapshot::FOLDER)?;
        match recover::segments(disk)?.as_slice() {
            [] => {
                let mut preallocated = Preallocated::new(disk.clone(), options.segment_bytes);
                create_segment(disk, &mut preallocated, 1, 1, &State::default(), options, 0)?;
                Ok(())
            }
            [1] if is_untouched(&Segment::read(disk, 1)?) => Ok(()),
            [..] => {
                let what = "it contains a log, and the member file is missing";
                Err(StorageError::damaged(disk, FOLDER, 0, what))
            }
        }
    }

    /// Read and check the log, and open it for writing at its end. Nothing is changed before everything is
    /// checked.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Damaged`]: a record, a segment or the snapshot is damaged or missing.
    /// - [`StorageError::Newer`]: a file was written by a later version.
    /// - [`StorageError::Io`]: the disk failed.
    pub fn open(disk: D, options: LogOptions) -> Result<(Self, Recovered), StorageError> {
        let read = recover::read(&disk)?;
        if let Some(dropped) = &read.recovered.dropped {
            tracing::warn!(
                path = %dropped.path,
                offset = dropped.offset,
                bytes = dropped.bytes,
                "incomplete last record dropped: a crash cut it short, or it is damaged"
            );
        } else if read.end == LogEnd::Uncertain {
            tracing::warn!(
                path = %disk.path_of(&read.last.name),
                offset = read.last.end,
                "bytes after the last record ignored: they are left from an earlier use of the file, or damaged"
            );
        }
        let active = reopen(&disk, read.last)?;
        snapshot::remove_unnamed(&disk, read.recovered.snapshot.as_ref())?;
        let mut preallocated = Preallocated::new(disk.clone(), options.segment_bytes);
        preallocated
            .adopt()
            .map_err(StorageError::io(&disk, "clean up", FOLDER))?;
        let wal = Self {
            disk,
            options,
            state: read.state,
            is_commit_ahead: false,
            sequence: read.sequence,
            sealed: read.sealed.into(),
            active,
            end: read.end,
            presence: Arc::default(),
            preallocated,
            failed: None,
            unfinished: None,
            lacks_segment: false,
            buffer: Vec::new(),
        };
        wal.watch_active()?;
        Ok((wal, read.recovered))
    }

    /// Write a batch durably and atomically: after a crash all of it is there, or none. (Of a batch larger than
    /// half a segment, only the first entries may be there, with the hard state and the reset; an entry that
    /// was not acknowledged may or may not be there in any case.)
    ///
    /// With `sync` false, a batch that only advances the commit index is kept in memory and written with the
    /// next one; all others are written and synced at once.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Full`]: there is no space for it. The next call must be with the same batch again, or
    ///   with what [`Wal::reorder`] has made of it.
    /// - [`StorageError::Io`]: the disk failed.
    /// - [`StorageError::Impossible`]: the batch cannot follow the state of the log, or an entry is too large.
    /// - [`StorageError::Failed`]: an earlier write or sync failed.
    pub fn write(&mut self, batch: &Batch, sync: bool) -> Result<(), StorageError> {
        self.check()?;
        let result = self.write_parts(batch, sync);
        self.remember(result)
    }

    /// Prepares the retry of a `batch` that waits for a new segment on a full disk. Merges the `later` batches into it,
    /// and lets the retry record their snapshot first, which frees the segments that the snapshot covers.
    ///
    /// If the batch waits for other space, its record may be on the disk already. Then this takes nothing from `later`.
    pub(crate) fn reorder(&mut self, batch: &mut Batch, later: impl Iterator<Item = Batch>) {
        let Some(unfinished) = self.unfinished.as_ref().filter(|_| self.lacks_segment) else {
            return;
        };

        if unfinished.written > 0 {
            batch.reset = None;
            batch.entries.drain(..unfinished.entries);
        }
        later.for_each(|later| batch.absorb(later));
        self.unfinished = Some(Unfinished {
            snapshot: self.find_snapshot(batch),
            ..self.begin_batch()
        });
    }

    /// Returns a batch with only the new snapshot of `batch`, if that can be recorded before the entries.
    fn find_snapshot(&self, batch: &Batch) -> Option<Batch> {
        let current = self.state.hard_state;
        if let Some(meta) = &batch.reset {
            let (hard_state, commit) = (batch.hard_state.unwrap_or(current), meta.index);
            return Some(Batch {
                hard_state: Some(HardState {
                    commit,
                    ..hard_state
                }),
                reset: Some(meta.clone()),
                ..Batch::default()
            });
        }

        let meta = batch.compact.as_ref()?;
        let first_new = batch.entries.first().map_or(u64::MAX, |entry| entry.index);
        let is_written = meta.index <= self.state.last_index && meta.index < first_new;
        let commit = current.commit.max(meta.index);
        (is_written && meta.index > self.state.base()).then(|| Batch {
            hard_state: Some(HardState { commit, ..current }),
            compact: Some(meta.clone()),
            ..Batch::default()
        })
    }

    /// Makes damage to the last records detectable, unless it is already: writes a [witness], or begins the next segment,
    /// whose header serves as one.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Full`]: there is no space for it; the log can still be used.
    /// - [`StorageError::Io`]: the disk failed.
    /// - [`StorageError::Failed`]: an earlier write or sync failed.
    pub fn write_witness(&mut self) -> Result<(), StorageError> {
        self.check()?;
        if self.has_witness() {
            return Ok(());
        }
        let result = match self.put_witness(self.active.offset) {
            Ok(true) => self.active.sync(&self.disk),
            // The record that waits for space may be whole in this segment, so the next must not begin with it.
            Ok(false) if self.unfinished.is_some() => Err(StorageError::Full {
                path: self.disk.path_of(FOLDER),
            }),
            Ok(false) => self.roll_over(0),
            Err(error) => Err(error),
        };
        self.remember(result)?;
        self.end = LogEnd::Witnessed;
        Ok(())
    }

    /// Returns whether damage to any one block that holds entries, votes or snapshot marks would be detected.
    pub(crate) fn has_witness(&self) -> bool {
        self.end == LogEnd::Witnessed
    }

    /// Returns whether the log, as it was opened, may have had more records than were read.
    pub fn is_end_uncertain(&self) -> bool {
        self.end == LogEnd::Uncertain
    }

    /// Returns the check that the log is still at its path.
    pub(crate) fn presence(&self) -> Arc<Presence> {
        self.presence.clone()
    }

    /// Do one step of the maintenance that keeps later writes fast: preallocate the next segment, or recycle
    /// one that is no longer needed. Call it after a write is acknowledged; returns whether there is more to
    /// do. Steps that are not done here are done when a write needs them.
    ///
    /// # Errors
    ///
    /// - [`StorageError::Io`]: the disk failed. A failed preallocation is only logged, since the current
    ///   segment can still be written.
    /// - [`StorageError::Failed`]: an earlier write or sync failed.
    pub fn maintain(&mut self) -> Result<bool, StorageError> {
        self.check()?;
        if self.is_oldest_done() {
            let result = self.recycle(1);
            self.remember(result)?;
        } else if self.preallocated.is_due(self.active.offset)
            && let Err(error) = self.preallocated.step(self.active.offset)
            && !is_full(&error)
        {
            let folder = self.disk.path_of(FOLDER);
            tracing::warn!(%folder, %error, "next segment not preallocated");
        }
        Ok(self.is_oldest_done() || self.preallocated.is_due(self.active.offset))
    }

    /// Returns the bytes left for entries if the disk is full; none if it is not. A part of the log is kept
    /// for votes.
    pub fn bytes_left(&self) -> Option<u64> {
        let left = self.active.length - self.active.offset + self.preallocated.ready_bytes();
        let kept = self.options.segment_bytes / VOTES_SHARE;
        self.preallocated
            .lacks_space()
            .then(|| left.saturating_sub(kept))
    }

    /// Look whether a full disk has space again; [`Wal::maintain`] then uses it. The snapshot before the one that the log
    /// begins with is removed: nothing needs it.
    pub fn look_for_space(&mut self) {
        if let Some(meta) = &self.state.snapshot
            && let Err(error) = snapshot::remove_older(&self.disk, meta)
        {
            tracing::warn!(%error, "old snapshot not removed");
        }
        self.preallocated.retry();
    }

    /// The disk of the log.
    pub fn disk(&self) -> &D {
        &self.disk
    }

    /// The size of its segments, in bytes.
    pub fn size(&self) -> u64 {
        let sealed = self.sealed.iter().map(|sealed| sealed.length);
        self.active.length + sealed.sum::<u64>()
    }

    /// The hard state as of the last write.
    pub fn hard_state(&self) -> HardState {
        self.state.hard_state
    }

    fn check(&self) -> Result<(), StorageError> {
        match &self.failed {
            Some(what) => Err(StorageError::Failed { what: what.clone() }),
            None => Ok(()),
        }
    }

    fn remember<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &result
            && !matches!(error, StorageError::Full { .. })
        {
            self.failed = Some(error.to_string());
        }
        result
    }

    fn begin_batch(&self) -> Unfinished {
        Unfinished {
            written: 0,
            entries: 0,
            snapshot: None,
            hard_state: self.state.hard_state,
            last_index: self.state.last_index,
        }
    }

    fn write_parts(&mut self, batch: &Batch, sync: bool) -> Result<(), StorageError> {
        let bytes = usize::try_from(self.options.segment_bytes / 2).unwrap_or(usize::MAX);
        let start = self.unfinished.take().unwrap_or_else(|| self.begin_batch());
        let parts = (start.snapshot.iter().map(Part::of)).chain(batch.parts(
            bytes,
            start.hard_state,
            start.last_index,
        ));
        let mut entries = start.entries;
        for (written, part) in parts.enumerate().skip(start.written) {
            let next = self
                .state
                .after(&part)
                .map_err(|error| StorageError::Impossible {
                    what: error.to_string(),
                })?;
            if self.must_write(&part, sync) {
                if let Err(error) = self.append(&part) {
                    self.unfinished = Some(Unfinished {
                        written,
                        entries,
                        ..start.clone()
                    });
                    return Err(error);
                }
                self.is_commit_ahead = false;
                self.note(&part);
            } else {
                self.is_commit_ahead |= next != self.state;
            }
            self.state = next;
            entries += part.entries.len();
        }
        Ok(())
    }

    fn must_write(&self, part: &Part<'_>, sync: bool) -> bool {
        let moves_commit =
            part.hard_state.commit != self.state.hard_state.commit || self.is_commit_ahead;
        !self.is_commit_only(part) || (sync && moves_commit)
    }

    /// Returns whether `part` changes nothing but the commit index, which no acknowledged write depends on.
    fn is_commit_only(&self, part: &Part<'_>) -> bool {
        let (old, new) = (self.state.hard_state, part.hard_state);
        part.entries.is_empty()
            && part.reset.is_none()
            && part.compact.is_none()
            && (new.term, new.vote) == (old.term, old.vote)
    }

    /// Note the highest index in the active segment.
    fn note(&mut self, part: &Part<'_>) {
        if part.reset.is_some() {
            self.active.index_max = 0;
            for sealed in &mut self.sealed {
                sealed.index_max = 0;
            }
        }
        if let Some(last) = part.entries.last() {
            self.active.index_max = self.active.index_max.max(last.index);
        }
    }

    fn append(&mut self, part: &Part<'_>) -> Result<(), StorageError> {
        record::start(&mut self.buffer);
        let too_large = || StorageError::Impossible {
            what: "an entry is larger than the largest record".into(),
        };
        part.encode(&mut self.buffer).ok_or_else(too_large)?;
        let payload = self.buffer.len() - HEADER_BYTES;
        let kept = if part.entries.is_empty() {
            0
        } else {
            self.options.segment_bytes / SNAPSHOTS_SHARE
        };
        self.lacks_segment =
            self.active.offset + record::size(payload) as u64 + kept > self.active.length;
        if self.lacks_segment {
            self.roll_over(payload)?;
            self.lacks_segment = false;
        }
        let active = &mut self.active;
        record::finish(&mut self.buffer, active.binding, self.sequence).ok_or_else(too_large)?;
        let end = active.offset + self.buffer.len() as u64;
        self.end = LogEnd::Blank;
        active.write(&self.disk, active.offset, &self.buffer)?;
        // The commit index is written alone when the log becomes idle, so the witness shares its sync.
        let has_witness = self.is_commit_only(part) && self.put_witness(end)?;
        self.active.sync(&self.disk)?;
        self.active.offset = end;
        self.sequence += 1;
        if has_witness {
            self.end = LogEnd::Witnessed;
        }
        // Release the memory of a large record.
        self.buffer
            .shrink_to(usize::try_from(self.options.segment_bytes).unwrap_or(usize::MAX));
        Ok(())
    }

    /// Writes the witness of all synced records, for a log that ends at `end`, without a sync. Returns whether it fits.
    fn put_witness(&mut self, end: u64) -> Result<bool, StorageError> {
        let active = &mut self.active;
        match witness::encode(active.binding, self.sequence, end, active.length) {
            Some((at, bytes)) => active.write(&self.disk, at, &bytes).map(|()| true),
            None => Ok(false),
        }
    }

    fn watch_active(&self) -> Result<(), StorageError> {
        let name = self.active.name();
        let location = self.disk.locate(&name, &self.active.file);
        let location = location.map_err(StorageError::io(&self.disk, "read", &name))?;
        self.presence.watch(location);
        Ok(())
    }

    /// Start the next segment, with room for a payload.
    fn roll_over(&mut self, payload: usize) -> Result<(), StorageError> {
        // A directory that has replaced this log's must not get a segment of it.
        self.presence.check()?;
        self.recycle(usize::MAX)?;
        let number = self.active.binding.segment + 1;
        let (disk, preallocated) = (&self.disk, &mut self.preallocated);
        let (sequence, state) = (self.sequence, &self.state);
        let next = create_segment(
            disk,
            preallocated,
            number,
            sequence,
            state,
            self.options,
            payload,
        )?;
        let full = std::mem::replace(&mut self.active, next);
        self.sealed.push_back(SealedSegment {
            number: full.binding.segment,
            length: full.length,
            index_max: full.index_max,
        });
        self.watch_active()
    }

    /// Whether the oldest segment contains no entry that is still needed.
    fn is_oldest_done(&self) -> bool {
        let base = self.state.base();
        self.sealed
            .front()
            .is_some_and(|sealed| sealed.index_max <= base)
    }

    /// Recycle up to `count` segments that are no longer needed.
    fn recycle(&mut self, count: usize) -> Result<(), StorageError> {
        let (mut done, mut needs_sync) = (0, false);
        while done < count && self.is_oldest_done() {
            let Some(sealed) = self.sealed.pop_front() else {
                break;
            };
            let name = segment_name(sealed.number);
            needs_sync |= self
                .preallocated
                .recycle(&name, sealed.length)
                .map_err(StorageError::io(&self.disk, "recycle", &name))?;
            done += 1;
        }
        if needs_sync {
            // A recycled file must not have a segment's name any more when it is written to.
            self.disk
                .sync_folder(FOLDER)
                .map_err(StorageError::io(&self.disk, "sync", FOLDER))?;
        }
        Ok(())
    }
}

fn is_untouched(segment: &Segment) -> bool {
    let binding = segment.header.binding;
    let first = find(&segment.bytes, segment.start, binding, 1);
    first == RecordLookup::Absent
        && record::find_later(&segment.bytes, segment.start, binding, 0).is_none()
}
