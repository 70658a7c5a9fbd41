//! Creates point-in-time backups of the store, which clients download as snapshot files.

use std::sync::OnceLock;

use bytes::Bytes;

use oxetcd_store::{ClusterTime, Store, image};

use super::applied_state::AppliedState;
use super::response::Position;
use crate::wal::snapshot::digest::{append_digest, length_with_digest};
use crate::wal::{SnapshotMeta, encode_snapshot};

/// A copy-on-write clone of the store at one index. It takes little memory until the live store changes.
pub struct Backup {
    position: Position,
    meta: SnapshotMeta,
    store: Store,
    made_at: ClusterTime,
    /// The store as the file has it. It is prepared on first use, because that visits every lease.
    prepared: OnceLock<Store>,
}

impl Backup {
    pub(super) fn new(applied: &AppliedState) -> Self {
        Self {
            position: applied.position(),
            meta: SnapshotMeta {
                index: applied.raft_index,
                term: applied.raft_status.term,
                configuration: applied.configuration.clone(),
            },
            store: applied.store.clone(),
            made_at: applied.now(),
            prepared: OnceLock::new(),
        }
    }

    /// Returns the store index, log index and term at which the backup was taken.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Encodes the snapshot file in chunks. This is CPU-intensive, so call it on a thread that serves no requests.
    pub fn pieces(&self) -> impl Iterator<Item = Bytes> {
        // The log lacks repeated renewals, so a restore would otherwise drop leases that are in use.
        let store = self.prepared.get_or_init(|| {
            let mut store = self.store.clone();
            store.assume_renewals(self.made_at);
            store
        });
        encode_snapshot(&self.meta, image::encode(store))
    }

    /// Returns the total length and the chunks of the snapshot file as the v3 API sends it, with
    /// padding and a SHA-256 checksum appended.
    pub fn pieces_with_digest(&self) -> (usize, impl Iterator<Item = Bytes>) {
        // Encode the store an extra time just to measure it, because each v3 response must state
        // how many bytes remain.
        let length = self.pieces().map(|piece| piece.len()).sum();
        (length_with_digest(length), append_digest(self.pieces()))
    }
}
