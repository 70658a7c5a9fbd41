//! The recovered state that the consensus core starts from, and the I/O work that the core returns
//! to the driver.

use oxetcd_base::cluster::{Member, MemberId};
use oxetcd_store::Store;

use crate::consensus::core::snapshot_schedule::SnapshotJob;
use crate::consensus::executor::EntryJob;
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
    /// Whether the log's last record was dropped, because it was damaged or cut short by a crash.
    pub is_end_incomplete: bool,
}

/// The work that the Raft event loop must carry out, in the order of the fields. The `messages` may
/// be sent at once, without waiting for the disk.
#[derive(Default)]
pub struct Work {
    /// The messages for other members, such as appends, votes and forwarded writes.
    pub messages: Vec<Message>,
    /// A batch to write to the WAL. Once the batch is synced, the caller must pass the batch's
    /// number to [`Core::persisted`](super::Core::persisted).
    pub write: Option<WalWrite>,
    /// A snapshot to encode and write on a background thread.
    pub snapshot: Option<SnapshotJob>,
    /// A long entry to execute on a background thread. No later entry is applied until it is done.
    pub entry: Option<Box<EntryJob>>,
    /// The store from before a long entry. Dropping it can take long too.
    pub replaced: Option<Box<Store>>,
    /// The number of log entries applied by the `Core::work` call that returned this value.
    pub applied: usize,
    /// The members with their current peer URLs. `None` if the list is unchanged.
    pub members: Option<Vec<Member>>,
    /// The IDs of all removed members, so that the transport can tell them of their removal.
    ///
    /// Set only once the removal is on disk, so that a crash cannot lose a removal that was already
    /// announced.
    pub removed_ids: Option<Vec<MemberId>>,
}

/// A batch that the driver must append to the write-ahead log.
#[derive(Debug)]
pub struct WalWrite {
    /// The sequence number to pass to `Core::persisted` once this write is synced. It never
    /// decreases from one write to the next.
    pub number: u64,
    /// The log entries and Raft state that are made durable in one step.
    pub batch: Batch,
}
