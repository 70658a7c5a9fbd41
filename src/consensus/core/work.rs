//! The recovered state that the consensus core starts from, and the I/O work that the core returns
//! to the driver.

use crate::cluster::{Member, MemberId};
use crate::consensus::core::snapshot_schedule::SnapshotJob;
use crate::consensus::message::Message;
use crate::wal::{Batch, Entry, HardState, SnapshotMeta};

/// The state that a member recovered from its disk.
pub struct Recovered {
    /// The persisted term, vote and commit index.
    pub hard_state: HardState,
    /// The snapshot the store was decoded from.
    pub snapshot: SnapshotMeta,
    /// The log entries after the snapshot.
    pub entries: Vec<Entry>,
    /// Whether an incomplete record was dropped at the end of the log: cut short by a crash, or damaged.
    pub is_end_incomplete: bool,
}

/// Work for the driver, to be carried out in field order. The `messages` may be sent at once, without waiting for the disk.
#[derive(Default)]
pub struct Work {
    /// Messages to other members.
    pub messages: Vec<Message>,
    /// A write for the disk; its number goes to [`Core::persisted`](super::Core::persisted) once it is
    /// synced.
    pub write: Option<WalWrite>,
    /// A snapshot to encode and write on a background thread.
    pub snapshot: Option<SnapshotJob>,
    /// The number of entries that were applied while this work was produced.
    pub applied: usize,
    /// The members with their current peer URLs, if something about them changed.
    pub members: Option<Vec<Member>>,
    /// The ids of all removed members, so that the transport can tell them of their removal. Set
    /// only once the membership change is on disk, because a crash could otherwise make this member
    /// forget a removal that it has announced.
    pub removed_ids: Option<Vec<MemberId>>,
}

/// A write for the write-ahead log.
#[derive(Debug)]
pub struct WalWrite {
    /// The sequence number that is reported once the write is synced. It never decreases.
    pub number: u64,
    /// The entries and state to write.
    pub batch: Batch,
}
