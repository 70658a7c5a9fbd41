//! A snapshot for a client: the store at one index, as a snapshot file.

use bytes::Bytes;

use super::applied_state::AppliedState;
use super::response::Position;
use crate::store::{Store, image};
use crate::wal::snapshot::digest::{append_digest, length_with_digest};
use crate::wal::{SnapshotMeta, encode_snapshot};

/// The store at one index. It shares its structure with the member's, so it costs little until that changes.
pub struct Backup {
    position: Position,
    meta: SnapshotMeta,
    store: Store,
}

impl Backup {
    /// Creates a backup of a member's applied state.
    pub(super) fn new(applied: &AppliedState) -> Self {
        Self {
            position: applied.position(),
            meta: SnapshotMeta {
                index: applied.raft_index,
                term: applied.raft_status.term,
                configuration: applied.configuration.clone(),
            },
            store: applied.store.clone(),
        }
    }

    /// Returns its indices.
    pub fn position(&self) -> Position {
        self.position
    }

    /// Returns the pieces of the file. Encoding takes CPU time: use a thread that serves nobody else.
    pub fn pieces(&self) -> impl Iterator<Item = Bytes> {
        encode_snapshot(&self.meta, image::encode(&self.store))
    }

    /// Returns the length and the pieces of the file with the trailer of the v3 API. It encodes the store twice.
    pub(crate) fn pieces_with_digest(&self) -> (usize, impl Iterator<Item = Bytes>) {
        let length = self.pieces().map(|piece| piece.len()).sum();
        (length_with_digest(length), append_digest(self.pieces()))
    }
}
