//! The state of this member's disk: whether it responds, and the writes of an idle log.

use std::collections::VecDeque;
use std::time::Duration;

use tracing::{info, warn};

use super::{Core, WalWrite};
use crate::consensus::applied_state::DiskStatus;
use crate::wal::Batch;

/// An upper bound on the overhead of a record, in bytes.
const RECORD_BYTES: u64 = 256;

/// An upper bound on the overhead of an entry, in bytes.
const ENTRY_FRAME_BYTES: u64 = 16;

/// The writes of this member's disk.
#[derive(Default)]
pub(super) struct DiskWatch {
    /// The oldest write that is not on disk, and the number of ticks for which it has been pending.
    waiting: Option<(u64, u32)>,
    /// The commit index in the last write.
    commit_written: u64,
    /// The number and the time of the last write.
    last_write: (u64, Duration),
    /// Whether the commit index is to be written although nothing else is.
    is_commit_due: bool,
    /// Whether the kernel shows that requests to it are not completed.
    is_stuck: bool,
    /// Number of bytes of entries that fit on the disk, if it is full.
    space: Option<u64>,
    /// The writes that are not on disk: number and size. Bounded as the queue of the WAL.
    unsynced: VecDeque<(u64, u64)>,
}

impl DiskWatch {
    /// Creates the state of a disk whose log has this commit index.
    pub(super) fn new(commit: u64) -> Self {
        Self {
            commit_written: commit,
            ..Self::default()
        }
    }
}

impl Core {
    /// Watches the disk; called once per tick. A leader whose disk does not respond transfers leadership: it could no
    /// longer apply anything.
    pub(super) fn watch_disk(&mut self, now: Duration) {
        let oldest = self.pending_readies.oldest_write();
        // Counted in ticks, so that a pause of the process does not count as disk latency.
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
            // Only to a voter whose disk is faster: it has entries that are not on this one.
            let log = &self.raft.raft.raft_log;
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

    /// Records whether the kernel shows that requests to the disk are not completed. An idle member has no write of its own by
    /// which it would notice.
    pub fn disk_stuck(&mut self, is_stuck: bool) {
        self.disk.is_stuck = is_stuck;
    }

    /// Records how many bytes of entries can still be written because the disk is full; none if it is not.
    pub fn log_space(&mut self, left: Option<u64>) {
        self.disk.space = left;
        if left.is_some() {
            self.set_disk_status(DiskStatus::Full);
        }
    }

    /// Returns whether the disk is full.
    pub(super) fn is_disk_full(&self) -> bool {
        self.disk.space.is_some()
    }

    /// Returns whether entries with this many bytes can be written to the log, besides those that are being written.
    pub(super) fn has_log_space(&self, bytes: usize) -> bool {
        self.disk.space.is_none_or(|space| {
            let waiting: u64 = self.disk.unsynced.iter().map(|(_, bytes)| bytes).sum();
            waiting + bytes as u64 + RECORD_BYTES <= space
        })
    }

    /// Records that all writes up to `number` are on disk.
    pub(super) fn record_synced(&mut self, number: u64) {
        let unsynced = &mut self.disk.unsynced;
        while unsynced
            .pop_front_if(|(write, _)| *write <= number)
            .is_some()
        {}
    }

    /// Records that a write is queued.
    pub(super) fn record_write(&mut self, number: u64, batch: &Batch, now: Duration) {
        let frames = batch.entries.len() as u64 * ENTRY_FRAME_BYTES;
        let bytes = batch.entry_bytes() as u64 + frames + RECORD_BYTES;
        self.disk.unsynced.push_back((number, bytes));
        self.disk.commit_written = self.hard_state.commit;
        self.disk.last_write = (number, now);
        self.disk.is_commit_due = false;
    }

    /// Returns whether [`Core::write_commit`] has something to write.
    pub(super) fn is_commit_due(&self) -> bool {
        self.disk.is_commit_due || self.is_disk_full() && self.snapshots.has_note()
    }

    /// Returns a write of the commit index, and of a snapshot that shortens the log, if the log became idle without
    /// them. On a full disk a snapshot does not wait for that.
    pub(super) fn write_commit(&mut self, now: Duration) -> Option<WalWrite> {
        if !self.is_commit_due() {
            return None;
        }
        // It says nothing new about earlier writes, which are on disk.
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
