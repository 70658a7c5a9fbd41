//! Members in one process, connected over loopback.

use crate::consensus::message::{Body, RaftKind, RaftMessage};
use crate::wal::{Entry, EntryKind};

/// Returns an empty message of the Raft protocol.
pub(super) fn raft(kind: RaftKind, index: u64) -> RaftMessage {
    RaftMessage::new(kind, 1, index)
}

/// Returns a heartbeat.
pub(super) fn heartbeat(commit: u64) -> Body {
    Body::Raft(RaftMessage {
        commit,
        ..raft(RaftKind::Heartbeat, 0)
    })
}

/// Returns an append of one entry of `bytes`.
pub(super) fn append(index: u64, bytes: usize) -> Body {
    Body::Raft(RaftMessage {
        entries: vec![Entry {
            index,
            term: 1,
            kind: EntryKind::Command,
            data: vec![7; bytes].into(),
        }],
        log_term: u64::from(index > 1),
        ..raft(RaftKind::Append, index - 1)
    })
}

pub(crate) mod endpoint;
mod exchange;
mod hostile;
mod snapshots;
mod versions;
