//! Links between members, and what is sent on them.
//!
//! Each member keeps one link to the peer port of each other member and sends on it; it receives on the links that the
//! others opened. A snapshot is sent on a separate link, and so is a request: to join, or an administrative one.
//!
//! A link is a TLS connection on which both sides first say who they are, signed with their members' keys (`hello`).
//! Only members get further. Then it carries frames: messages in one direction, responses to pings in the other.
//!
//! - `wire`: frames and messages. [`codec`] encodes them without a link.
//! - `handshake`: [`dial()`] opens a link; [`KnownMembers`] says whom a member accepts as a peer.
//! - `outbound`: [`Peers`], owned by the driver; one task per peer.
//! - `inbound`: the [`PeerPort`] passes links to the [`Listener`] of a member. [`UnauthenticatedConnections`] limits those of
//!   hosts that are not known to be members.
//! - `snapshot`: the transfer of snapshots.
//! - [`stats`]: what was sent and received, for the statistics endpoints.
//! - `loopback`: members on the loopback interface, for tests.
//!
//! An invalid frame closes its link and has no other effect.

pub mod codec;
mod handshake;
pub mod http;
mod inbound;
pub mod loopback;
mod outbound;
pub mod snapshot;
pub mod stats;
#[cfg(test)]
pub(crate) mod tests;
pub mod timeouts;
mod wire;

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

pub use handshake::dial::{DialError, Link, dial};
pub use handshake::known_members::KnownMembers;
pub use handshake::version::ask_version;
pub use inbound::listener::{Listener, REQUEST_LINK_IDLE_MAX};
pub use inbound::port::{ForeignMember, PeerPort, TlsMode, reset_port};
pub use inbound::unauthenticated::{
    Ticket, UnauthenticatedConnections, UnauthenticatedConnections as Unproved,
};
pub use outbound::peer::redial_interval;
pub use outbound::peers::Peers;
pub use snapshot::files as snapshot_files;
pub use snapshot::transfer::{OpenSnapshot, ReceiveSnapshot, SnapshotBody};
pub use stats::Stats;

use oxetcd_base::cluster::{AdmissionChain, ClusterId, MemberId, MemberKey, PublicKey};
use oxetcd_system::net::links::{Binding, CertificateDer, LinkTls};

use crate::consensus::message::Message;

/// The version of the peer protocol. Hosts of different versions refuse each other's links, with both numbers.
pub const PROTOCOL_VERSION: u8 = 1;

/// The purpose of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Messages of a member, for as long as it lasts.
    Messages,
    /// One snapshot of a member.
    Snapshot,
    /// One request to join the cluster.
    Join,
    /// A check of the identity at an address.
    AddressCheck,
    /// One administrative request of a member.
    Administration,
}

/// All purposes. The number of a purpose in a hello is its position here, from 1.
const PURPOSES: [Purpose; 5] = [
    Purpose::Messages,
    Purpose::Snapshot,
    Purpose::Join,
    Purpose::AddressCheck,
    Purpose::Administration,
];

impl Purpose {
    /// Returns whether only members may open such a link. The others may be opened by any host.
    fn is_for_members(self) -> bool {
        match self {
            Self::Messages | Self::Snapshot | Self::Administration => true,
            Self::Join | Self::AddressCheck => false,
        }
    }

    fn to_number(self) -> u8 {
        // The purposes are declared in the same order; a test checks it.
        self as u8 + 1
    }

    fn from_number(number: u8) -> Option<Self> {
        PURPOSES.get(usize::from(number.checked_sub(1)?)).copied()
    }
}

/// This host's identity and its TLS, for links.
#[derive(Clone)]
pub struct Local {
    /// Its cluster; none before it has joined one.
    pub cluster: Option<ClusterId>,
    /// Its id.
    pub id: MemberId,
    /// Its key.
    pub key: MemberKey,
    /// The admissions that led to it.
    pub admissions: AdmissionChain,
    /// Its name.
    pub name: String,
    /// The URL at which peers reach it.
    pub peer_url: String,
    /// The TLS of its links.
    pub tls: LinkTls,
}

/// The other side of a link. It holds the key, but need not be a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Its cluster; none before it has joined one.
    pub cluster: Option<ClusterId>,
    /// Its id.
    pub id: MemberId,
    /// Its key.
    pub key: PublicKey,
    /// Its name.
    pub name: String,
    /// The URL at which peers reach it.
    pub peer_url: String,
}

/// A request to join, or an administrative one.
pub struct Request {
    /// The kind of request. Only a member sends an administrative one.
    pub purpose: Purpose,
    /// The host that sent it.
    pub caller: Identity,
    /// The value that binds proofs to its link.
    pub binding: Binding,
    /// The address from which the link was opened.
    pub source: IpAddr,
    /// Whether both ends of the link have loopback addresses.
    pub is_loopback: bool,
    /// The caller's verified TLS certificate; none if peers need none.
    pub certificate: Option<CertificateDer<'static>>,
    /// The request itself.
    pub body: Bytes,
}

/// A handler that returns the response to a request.
pub type Answer =
    Arc<dyn Fn(Request) -> Pin<Box<dyn Future<Output = Vec<u8>> + Send>> + Send + Sync>;

/// Whether the member leads the cluster in this term, which is the current one.
pub type IsLeader = Arc<dyn Fn(MemberId, u64) -> bool + Send + Sync>;

/// The leader, as far as this member knows.
pub type CurrentLeader = Arc<dyn Fn() -> Option<MemberId> + Send + Sync>;

/// A member's handlers for incoming peer traffic.
#[derive(Clone)]
pub struct Handlers {
    /// Receives the messages, and a snapshot once it is stored.
    pub inbox: Inbox,
    /// Stores a snapshot.
    pub receive: ReceiveSnapshot,
    /// Only the leader sends snapshots.
    pub is_leader: IsLeader,
    /// The leader decides which of two processes with the key of one member goes on.
    pub leader: CurrentLeader,
    /// Handles requests.
    pub answer: Answer,
}

/// A report of the transport to the driver.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly all reports are messages; a box would cost each an allocation"
)]
pub enum Report {
    /// A message was received.
    Received(Received),
    /// A peer could not be reached, or messages to it were dropped; reported for each failed attempt.
    Unreachable(MemberId),
    /// The host of a peer has refused a connection, so no process listens on its port. `Unreachable` follows.
    ConnectionRefused(MemberId),
    /// A peer opened a link and named its peer URL, which may differ from the one in the member list.
    AddressChanged {
        /// The peer.
        from: MemberId,
        /// Its peer URL.
        peer_url: String,
    },
    /// This peer reports that this member was removed from the cluster.
    Removed(MemberId),
    /// A peer reports that the cluster is served by another process with this member's key.
    IsCopy {
        /// The peer.
        by: MemberId,
        /// A description of both processes, which names the peer.
        sentence: String,
    },
    /// The file of this member's snapshot at this index cannot be sent, because it is damaged.
    SnapshotDamaged(u64),
    /// The transfer of a snapshot ended. Reported exactly once for each snapshot given to [`Peers::send`]
    /// while its receiver is a member.
    SnapshotSent {
        /// The receiver.
        to: MemberId,
        /// The snapshot's index.
        index: u64,
        /// Whether the receiver has it on disk.
        delivered: bool,
    },
}

/// A message from a peer. Dropping it lets the listener read more from the same peer, so keep it until the
/// message is handled.
pub struct Received {
    /// The message.
    pub message: Message,
    /// Its share of the bytes that may be unhandled.
    pub(in crate::transport) permit: OwnedSemaphorePermit,
}

impl Received {
    /// Returns the message, and the permit to hold until it is handled.
    pub fn into_parts(self) -> (Message, OwnedSemaphorePermit) {
        (self.message, self.permit)
    }
}

/// Receives the reports for the driver. It is called from tasks and from the driver's own thread, so it must
/// not block. The number of reports is bounded by the permits of each peer and by the pauses between
/// attempts to connect.
pub type Inbox = Arc<dyn Fn(Report) + Send + Sync>;

/// Returns a timeout error: `WHAT timed out`.
pub(crate) fn timed_out(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{what} timed out"))
}

#[cfg(test)]
mod purpose_tests {
    use super::*;

    #[test]
    fn every_purpose_has_its_number() {
        for purpose in PURPOSES {
            assert_eq!(Purpose::from_number(purpose.to_number()), Some(purpose));
        }
        assert_eq!(
            (Purpose::from_number(0), Purpose::from_number(6)),
            (None, None)
        );
    }
}
