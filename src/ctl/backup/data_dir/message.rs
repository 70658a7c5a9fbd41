//! The protobuf messages in the logs and snapshots of etcd, with the fields that an export needs.
//!
//! Strings are declared as bytes: Go does not require them to be UTF-8.

use bytes::Bytes;
use prost::Message;

/// An entry of the log of etcd 0.4 (`LogEntry` of goraft).
#[derive(Message)]
pub(super) struct GoraftEntry {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) command_name: Vec<u8>,
    /// JSON.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) command: Vec<u8>,
}

/// A snapshot file (`snappb.Snapshot`).
#[derive(Message)]
pub(super) struct SnapshotFile {
    #[prost(uint64, tag = "1")]
    pub(super) crc: u64,
    /// A [`Snapshot`].
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) data: Bytes,
}

/// The content of a snapshot file (`raftpb.Snapshot`).
#[derive(Message)]
pub(super) struct Snapshot {
    /// The tree, in JSON.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) data: Bytes,
    #[prost(message, optional, tag = "2")]
    pub(super) metadata: Option<SnapshotMetadata>,
}

/// The position of a snapshot in the log (`raftpb.SnapshotMetadata`).
#[derive(Message)]
pub(super) struct SnapshotMetadata {
    #[prost(uint64, tag = "2")]
    pub(super) index: u64,
}

/// A record of a segment (`walpb.Record`).
#[derive(Message)]
pub(super) struct Record {
    #[prost(uint64, tag = "1")]
    pub(super) kind: u64,
    #[prost(uint64, tag = "2")]
    pub(super) crc: u64,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) data: Vec<u8>,
}

/// The identity of a log (`etcdserverpb.Metadata`).
#[derive(Message)]
pub(super) struct Metadata {
    #[prost(uint64, tag = "2")]
    pub(super) cluster_id: u64,
}

/// The persistent state of Raft (`raftpb.HardState`).
#[derive(Message)]
pub(super) struct HardState {
    #[prost(uint64, tag = "3")]
    pub(super) commit: u64,
}

/// An entry of the log (`raftpb.Entry`).
#[derive(Message)]
pub(super) struct Entry {
    #[prost(uint64, tag = "1")]
    pub(super) kind: u64,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) data: Vec<u8>,
}

/// A change of the members (`raftpb.ConfChange`).
#[derive(Message)]
pub(super) struct ConfChange {
    #[prost(uint64, tag = "2")]
    pub(super) kind: u64,
    #[prost(uint64, tag = "3")]
    pub(super) node_id: u64,
    /// JSON.
    #[prost(bytes = "vec", tag = "4")]
    pub(super) context: Vec<u8>,
}

/// A request in the log of etcd 3 (`etcdserverpb.InternalRaftRequest`).
#[derive(Message)]
pub(super) struct InternalRequest {
    #[prost(message, optional, tag = "2")]
    pub(super) v2: Option<Request>,
}

/// A request of the v2 API (`etcdserverpb.Request`). Times are in nanoseconds since 1970.
#[derive(Message)]
pub(super) struct Request {
    #[prost(bytes = "vec", tag = "2")]
    pub(super) method: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    pub(super) path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    pub(super) value: Vec<u8>,
    #[prost(bool, tag = "5")]
    pub(super) dir: bool,
    #[prost(bytes = "vec", tag = "6")]
    pub(super) prev_value: Vec<u8>,
    #[prost(uint64, tag = "7")]
    pub(super) prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    pub(super) prev_exist: Option<bool>,
    #[prost(int64, tag = "9")]
    pub(super) expiration: i64,
    #[prost(bool, tag = "12")]
    pub(super) recursive: bool,
    #[prost(int64, tag = "15")]
    pub(super) time: i64,
    #[prost(bool, tag = "17")]
    pub(super) refresh: bool,
}
