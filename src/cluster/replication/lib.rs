//! Replication of the store with Raft.
//!
//! - `consensus`: the Raft core, the driver that runs it, and the handle through which others use it.
//! - `wal`: the write-ahead log, snapshots and the data directory.
//! - `transport`: the links between members.

pub mod consensus;
pub mod transport;
pub mod wal;
