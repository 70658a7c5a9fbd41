//! The write-ahead log, snapshot files and the data directory. They contain bytes whose meaning is known
//! only to `consensus` and the store.
//!
//! - [`disk`]: file access.
//! - [`simulated`]: a disk in memory, for the tests of this crate and for `tests/simulation`.
//! - [`log`]: the write-ahead log, its format and its recovery.
//! - [`snapshot`]: snapshot files.
//! - [`identity`]: the member's id and key, and the successor of a damaged member.
//! - [`data_dir`]: the directory around all of it, with its lock and its checks.
//!
//! Everything is synchronous.

mod codec;
pub mod data_dir;
pub mod disk;
pub mod error;
pub mod identity;
pub mod log;
pub mod simulated;
pub mod snapshot;

#[cfg(test)]
mod tests;

pub use data_dir::foreign::find_replaced;
pub use data_dir::notes::{
    ENROLMENT_FILE, Note, load_enrolment, load_statuses, save_enrolment, save_statuses,
};
pub use data_dir::{DataDir, Destroyed, draw_member, random_bytes, random_number};
pub(crate) use disk::presence::{Presence, Vanished};
pub use disk::real_disk::{RealDisk, RealFile};
pub use disk::{Disk, DiskFile};
pub use error::StorageError;
pub use identity::credentials::Credentials;
pub use identity::successor::Successor;
pub use identity::{Founding, Identity};
pub use log::batch::{Batch, ENTRY_BYTES_MAX};
pub use log::entry::{Configuration, Entry, EntryKind, HardState, SnapshotMeta};
pub use log::intact::read_intact_log;
pub use log::recover;
pub use log::recover::{Dropped, Recovered};
pub use log::{LogOptions, SEGMENT_BYTES, Wal};
pub(crate) use snapshot::snapshot_file::encode_snapshot;
pub use snapshot::snapshot_file::{
    InvalidSnapshot, ReadError, decode_snapshot, peek_snapshot, read_snapshot,
};
pub use snapshot::{
    SNAPSHOT_VERSION, Snapshot, SnapshotWriter, remove_old_snapshots, write_snapshot,
};
