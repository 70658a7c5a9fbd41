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

mod codec;
pub mod data_dir;
pub mod disk;
pub mod error;
pub mod identity;
pub mod log;
pub mod snapshot;

#[cfg(test)]
#[path = "../../tests/simulation/disk.rs"]
pub mod simulated;
#[cfg(test)]
mod tests;

pub use self::data_dir::notes;
pub use self::identity::credentials;
pub use self::identity::successor;
pub use self::log::batch;
pub use self::log::entry;
pub use self::log::intact;
pub use self::log::recover;
pub use data_dir::notes::Note;
pub use data_dir::{DataDir, Destroyed, draw_member, random_bytes, random_number};
pub use disk::real_disk::{RealDisk, RealFile};
pub use disk::{Disk, DiskFile};
pub use error::StorageError;
pub use identity::credentials::{Credentials, KEY_VERSION};
pub use identity::successor::Successor;
pub use identity::{Founding, Identity, MEMBER_VERSION};
pub use log::batch::{Batch, ENTRY_BYTES_MAX};
pub use log::entry::{Configuration, Entry, EntryKind, HardState, SnapshotMeta};
pub use log::intact::{Intact, read_intact};
pub use log::preallocated::PREALLOCATED_MAX;
pub use log::recover::{Dropped, Recovered};
pub use log::segment::LOG_VERSION;
pub use log::{LogOptions, SEGMENT_BYTES, Wal};
pub use snapshot::snapshot_file::{InvalidSnapshot, decode_snapshot, encode_snapshot};
pub use snapshot::{
    SNAPSHOT_VERSION, Snapshot, SnapshotWriter, remove_old_snapshots, write_snapshot,
};
