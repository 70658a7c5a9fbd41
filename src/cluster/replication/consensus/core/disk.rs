//! Detects a stalled or full disk, and persists the commit index when the log goes idle.

use std::collections::VecDeque;
use std::time::Duration;

use tracing::{info, warn};

use super::{Core, WalWrite};
use crate::consensus::applied_state::DiskStatus;
use crate::wal::Batch;

/// An upper bound on the framing overhead of one WAL record, in bytes.
const RECORD_BYTES: u64 = 256;

/// An upper bound on the framing overhead of each entry in a WAL record, in bytes.
const ENTRY_FRAME_BYTES: u64 = 16;

/// The pending WAL writes of this member, and the health of its disk.
#[derive(Default)]
pub(super) struct DiskWatch {
    /// The sequence number of the oldest unsynced WAL write, and for how many ticks that write has been pending.
    waiting: Option<(u64, u32)>,
    /// The commit index that the last WAL write recorded.
    commit_written: u64,
    /// The sequence number of the last WAL write, and the time at which it was queued.
    last_write: (u64, Duration),
    /// Whether the commit index must be written to the WAL on its own. It is normally written along
    /// with new entries.
    is_commit_due: bool,
    /// Whether the kernel reports that I/O requests to the disk do not complete.
    is_stuck: bool,
    /// The preallocated WAL space that is left after the disk has filled up, in bytes. `None` if
    /// the disk is not full.
    space: Option<u64>,
    /// The sequence number and size in bytes of each unsynced WAL write. The list needs no limit of
    /// its own, because pending proposals, peer messages and uncommitted entries are already
    /// limited (see `WalQueue`).
    unsynced: VecDeque<(u64, u64)>,
}

impl DiskWatch {
    /// Creates the initial state. `commit` is the commit index recovered from the WAL.
    pub(super) fn new(commit: u64) -> Self {
        Self {
            commit_written: commit,
            ..Self::default()
        }
    }
}

impl Core {
    /// Checks for a stalled disk, once per tick. A leader with a stalled disk transfers leadership, because it can no longer
    /// apply entries.
    pub(super) fn watch_disk(&mut self, now: Duration) {
        let oldest = self.pending_readies.oldest_write();
        // Measure the wait in ticks instead of elapsed time. No ticks run while the process is
        // paused, so a pause is not mistaken for a slow disk.
        self.disk.waiting = oldest.map(|number| match self.disk.waiting {
            Some((before, ticks)) if before == number => (number, ticks.saturating_add(1)),
            _ => (number, 0),
        });

        let ticks = self.disk.waiting.map_or(0, |(_, ticks)| ticks);
        let is_stalled = self.disk.is_stuck
            || self.settings.heartbeat.saturating_mul(ticks)
                >= self.settings.election_timeout() * 3 / 2;
        let status = match self.disk.space {
            Some(_) => DiskStatus::Full,
            None if is_stalled => DiskStatus::Stalled,
            None => DiskStatus::Working,
        };
        self.set_disk_status(status);

        if self.is_disk_full() {
            self.snapshots.request_for_space(self.applied_index(), now);
        }

        if is_stalled && self.leads() {
            // Transfer leadership to a voter that has synced more of the log, and so has a faster
            // disk.
            let log = &self.raft.raft.raft_log;
            // The kernel can report a stuck disk even though the whole log is synced. No voter can
            // be ahead then, so pass 0, which accepts any voter.
            let is_idle = self.disk.is_stuck && log.persisted == log.last_index();
            let beyond = if is_idle { 0 } else { log.persisted };
            self.transfer_leadership_beyond(beyond);
        }

        let is_idle = oldest.is_none()
            && now.saturating_sub(self.disk.last_write.1) >= self.settings.heartbeat;
        let is_behind = self.hard_state.commit > self.disk.commit_written;
        self.disk.is_commit_due = is_idle && (is_behind || self.snapshots.has_note());
    }

    fn set_disk_status(&mut self, status: DiskStatus) {
        let before = std::mem::replace(&mut self.raft_status.disk, status);
        if before == status {
            return;
        }

        match (before, status) {
            (_, DiskStatus::Stalled) => warn!("ALARM: the disk does not respond"),
            (_, DiskStatus::Full) => {
                warn!("ALARM NOSPACE: the disk is full, this member refuses new keys and values")
            }
            (DiskStatus::Full, DiskStatus::Working) => info!("the disk has space again"),
            (_, DiskStatus::Working) => info!("the disk responds again"),
        }
        self.applier.publish(self.raft_status);
    }

    /// Records whether the kernel reports stuck I/O on the disk. This is how an idle member learns
    /// of a stalled disk, because it has no writes that could stall.
    pub fn disk_stuck(&mut self, is_stuck: bool) {
        self.disk.is_stuck = is_stuck;
    }

    /// Records how many bytes of preallocated WAL space are left for entries while the disk is
    /// full. `None` means that the disk is not full.
    pub fn log_space(&mut self, left: Option<u64>) {
        self.disk.space = left;
        if left.is_some() {
            self.set_disk_status(DiskStatus::Full);
        }
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.disk.space.is_some()
    }

    /// Returns whether the disk works, and everything that belongs into the WAL is synced.
    pub(super) fn is_disk_settled(&self) -> bool {
        let is_working = self.raft_status.disk == DiskStatus::Working && !self.disk.is_stuck;
        let is_behind = self.hard_state.commit > self.disk.commit_written;
        is_working && self.disk.unsynced.is_empty() && !is_behind && !self.snapshots.has_note()
    }

    /// Returns whether the disk has space for `bytes` of new entries, in addition to the WAL writes already queued.
    pub(super) fn has_log_space(&self, bytes: usize) -> bool {
        self.disk.space.is_none_or(|space| {
            let waiting: u64 = self.disk.unsynced.iter().map(|(_, bytes)| bytes).sum();
            waiting + bytes as u64 + RECORD_BYTES <= space
        })
    }

    /// Records that all WAL writes up to the sequence number `number` are on disk.
    pub(super) fn record_synced(&mut self, number: u64) {
        let unsynced = &mut self.disk.unsynced;
        while unsynced
            .pop_front_if(|(write, _)| *write <= number)
            .is_some()
        {}
    }

    /// Records the size and time of a WAL write that is queued but not yet synced. `number` is the
    /// write's sequence number.
    pub(super) fn record_write(&mut self, number: u64, batch: &Batch, now: Duration) {
        let frames = batch.entries.len() as u64 * ENTRY_FRAME_BYTES;
        let bytes = batch.entry_bytes() as u64 + frames + RECORD_BYTES;

        self.disk.unsynced.push_back((number, bytes));
        self.disk.commit_written = self.hard_state.commit;
        self.disk.last_write = (number, now);
        self.disk.is_commit_due = false;
    }

    /// Returns whether [`Core::write_commit`] should now record the commit index or a finished
    /// snapshot in the WAL.
    pub(super) fn is_commit_due(&self) -> bool {
        self.disk.is_commit_due || self.is_disk_full() && self.snapshots.has_note()
    }

    /// Returns a WAL write that saves only the commit index and a record of any new snapshot, or
    /// `None` if no such write is due.
    ///
    /// Both are normally saved along with new entries, so this write waits until the WAL is idle.
    /// On a full disk, a new snapshot is recorded without waiting, because that allows the log to
    /// be compacted.
    pub(super) fn write_commit(&mut self, now: Duration) -> Option<WalWrite> {
        if !self.is_commit_due() {
            return None;
        }

        // Reuse the last write's number. Writes are numbered by the raft crate's `Ready` batches,
        // and this write does not come from a new batch.
        let (number, _) = self.disk.last_write;
        let batch = Batch {
            hard_state: Some(self.hard_state),
            compact: self.snapshots.take_note(),
            ..Batch::default()
        };
        self.record_write(number, &batch, now);
        Some(WalWrite { number, batch })
    }
}
