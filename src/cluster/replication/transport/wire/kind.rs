//! The kinds of frames.

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) enum Kind {
    /// Sender, receiver and purpose, signed; the first frame in each direction.
    Hello,
    /// The listener accepts the link.
    Accepted,
    /// The listener refuses the link; the body says why.
    Refused,
    /// A liveness check.
    Ping,
    /// The response to [`Kind::Ping`].
    Pong,
    /// A message of the Raft protocol.
    Raft,
    /// Commands for the leader.
    Forward,
    /// The hash of a store.
    StoreHash,
    /// The start of a snapshot: its length, and the Raft message that it belongs to.
    Snapshot,
    /// A chunk of a snapshot.
    Chunk,
    /// The snapshot is on the receiver's disk.
    Stored,
    /// The receiver could not store the snapshot; the body is the reason.
    Failed,
    /// A request to join, or an administrative one.
    Request,
    /// The response to [`Kind::Request`].
    Answer,
    /// Queries about leases, or the leader's responses.
    Leases,
}

/// All kinds. The number of a kind in a frame is its position here, from 1.
const KINDS: [Kind; 15] = [
    Kind::Hello,
    Kind::Accepted,
    Kind::Refused,
    Kind::Ping,
    Kind::Pong,
    Kind::Raft,
    Kind::Forward,
    Kind::StoreHash,
    Kind::Snapshot,
    Kind::Chunk,
    Kind::Stored,
    Kind::Failed,
    Kind::Request,
    Kind::Answer,
    Kind::Leases,
];

impl Kind {
    /// Returns the number of the kind in a frame.
    pub(in crate::transport) fn to_number(self) -> u8 {
        // The kinds are declared in the same order; a test checks it.
        self as u8 + 1
    }

    /// Returns the kind with this number.
    pub(in crate::transport) fn from_number(number: u8) -> Option<Self> {
        KINDS.get(usize::from(number.checked_sub(1)?)).copied()
    }

    /// Returns whether frames of the kind have no body.
    pub(in crate::transport) fn is_bare(self) -> bool {
        match self {
            Self::Accepted | Self::Ping | Self::Pong | Self::Stored => true,
            Self::Hello
            | Self::Refused
            | Self::Raft
            | Self::Forward
            | Self::StoreHash
            | Self::Snapshot
            | Self::Chunk
            | Self::Failed
            | Self::Request
            | Self::Answer
            | Self::Leases => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_number() {
        for kind in KINDS {
            assert_eq!(Kind::from_number(kind.to_number()), Some(kind));
        }
        assert_eq!(Kind::from_number(0), None);
        assert_eq!(Kind::from_number(16), None);
    }
}
