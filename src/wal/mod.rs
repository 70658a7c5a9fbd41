//! The write-ahead log, snapshot files and the data directory. They contain bytes whose meaning is known
//! only to `consensus` and `store`.
//!
//! In reading order: [`disk`] is the interface of a disk; [`entry`] and [`batch`] are what is written,
//! `record` and `segment` its format; `state` checks which batches are valid; [`log`] writes and [`recover`]
//! reads; [`snapshot`] is the image files, `snapshot_file` one of them in memory. [`identity`] is the member file,
//! [`credentials`] its key, `copies` how both are kept twice, [`notes`] are files with the members of the cluster;
//! [`intact`] reads what is left of a damaged log, [`successor`] is the identity that replaces a damaged member,
//! `replacement` does it; `aside` is a member that is set aside, `reserve` the space for these files on a full disk;
//! `reclaim` frees removed files; `lock`, `access` and `foreign` protect the directory, and
//! [`data_dir`] is the directory around all of it. Everything is synchronous.

mod access;
mod aside;
pub mod batch;
mod codec;
mod copies;
pub mod credentials;
pub mod data_dir;
pub mod disk;
pub mod entry;
pub mod error;
mod foreign;
pub mod identity;
pub mod intact;
mod lock;
pub mod log;
pub mod notes;
mod owner;
mod preallocated;
mod real_disk;
mod reclaim;
mod record;
pub mod recover;
mod replace;
mod replacement;
mod reserve;
mod segment;
pub mod snapshot;
mod snapshot_file;
mod state;
pub mod successor;

#[cfg(test)]
#[path = "../../tests/simulation/disk.rs"]
pub mod simulated;
#[cfg(test)]
mod tests;

pub use batch::{Batch, ENTRY_BYTES_MAX};
pub use credentials::{Credentials, KEY_VERSION};
pub use data_dir::{DataDir, Destroyed, draw_member, random_bytes, random_number};
pub use disk::{Disk, DiskFile};
pub use entry::{Configuration, Entry, EntryKind, HardState, SnapshotMeta};
pub use error::StorageError;
pub use identity::{Founding, Identity, MEMBER_VERSION};
pub use intact::{Intact, read_intact};
pub use log::{LogOptions, SEGMENT_BYTES, Wal};
pub use notes::Note;
pub use preallocated::PREALLOCATED_MAX;
pub use real_disk::{RealDisk, RealFile};
pub use recover::{Dropped, Recovered};
pub use segment::LOG_VERSION;
pub use snapshot::{
    SNAPSHOT_VERSION, Snapshot, SnapshotWriter, remove_old_snapshots, write_snapshot,
};
pub use snapshot_file::{InvalidSnapshot, decode_snapshot, encode_snapshot};
pub use successor::Successor;
