//! The released items of `oxetcd::transport`.

pub use oxetcd_replication::transport::{
    Answer, CurrentLeader, DialError, Handlers, Identity, Inbox, IsLeader, KnownMembers, Link,
    Listener, Local, OpenSnapshot, PROTOCOL_VERSION, PeerPort, Peers, Purpose, ReceiveSnapshot,
    Received, Report, Request, SnapshotBody, Stats, Ticket, UnauthenticatedConnections, Unproved,
    dial,
};

pub mod codec {
    pub use oxetcd_replication::transport::codec::{
        decode_message, encode_again, encode_message, receive_snapshot,
    };
}

pub mod http {
    pub use oxetcd_replication::transport::http::{
        ANSWER_BYTES_MAX, Answer, CONNECT_TIMEOUT, Failure, request,
    };
}

pub mod snapshot_files {
    pub use oxetcd_replication::transport::snapshot::files::{open_from, receive_to};
}

pub mod stats {
    pub use oxetcd_replication::transport::stats::{Follower, Latency, Reading, Stats, Traffic};
}
