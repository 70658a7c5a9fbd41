//! Reasons why a link is refused, as the listener decides it and as the caller reads it.

use std::net::IpAddr;

use bytes::{BufMut, Bytes, BytesMut};

use oxetcd_base::cluster::{ClusterId, MemberId};

use crate::transport::PROTOCOL_VERSION;
use crate::transport::wire::cursor::{Cursor, Malformed};

/// Number of bytes of a refusal's reason that are read.
const REASON_BYTES_MAX: usize = 1024;

/// The reason why a link is refused. `Display` is the reason that both sides log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::transport) enum Refusal {
    /// The caller uses another version of the protocol.
    #[error(
        "version {PROTOCOL_VERSION} of the peer protocol is spoken here, and version {0} by the caller: \
         run the same version of oxetcd on all members"
    )]
    Version(u8),
    /// The hello is not valid.
    #[error("the hello is not valid: {0}")]
    Malformed(#[from] Malformed),
    /// The hello is not signed by the key that it names, or it was signed for another connection.
    #[error("the hello is not signed by the key that it names")]
    Signature,
    /// The caller belongs to another cluster.
    #[error("cluster id mismatch: {own} here, {theirs} at the caller")]
    Cluster {
        /// The receiver's cluster.
        own: ClusterId,
        /// The caller's cluster.
        theirs: ClusterId,
    },
    /// The caller expects another member here.
    #[error("member id mismatch: {own} ({name}) here, {expected} expected by the caller")]
    Receiver {
        /// The receiver.
        own: MemberId,
        /// Its name.
        name: String,
        /// The id that the caller expects.
        expected: MemberId,
    },
    /// The caller has the id of the receiver.
    #[error("the caller has the id of the receiver, {0}")]
    OwnId(MemberId),
    /// The caller is not a member as far as the receiver knows.
    #[error("{0} is not the id of a member of this cluster")]
    NotAMember(MemberId),
    /// The caller has the id of a member, and another key.
    #[error("the member {0} has another key")]
    OtherKey(MemberId),
    /// The caller was removed from the receiver's cluster.
    #[error("the member of this id was removed from the cluster")]
    Removed,
    /// Another process with the caller's key has a link.
    #[error("the member {} ({}) runs at {} (from {}), and the process at {} (from {}) uses a copy of its data \
         directory: stop one of them, and start it with an empty data directory and another -name",
        .0.name, .0.id, .0.first.peer_url, .0.first.source, .0.caller.peer_url, .0.caller.source)]
    Copy(Box<TwoProcesses>),
    /// Another snapshot is being received.
    #[error("another snapshot is being received")]
    SnapshotBusy,
    /// The receiver is a standby; the peer URL of the leader, if it knows one.
    #[error("this host is a standby")]
    Standby(Option<String>),
    /// The receiver is not a member yet.
    #[error("it is still starting, and not a member yet")]
    Starting,
}

/// The location of a process: the peer URL that it names, and the address that its links come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::transport) struct Place {
    pub(in crate::transport) peer_url: String,
    /// The source of its links.
    pub(in crate::transport) source: IpAddr,
}

/// Two processes with the key of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::transport) struct TwoProcesses {
    /// The name of the member.
    pub(in crate::transport) name: String,
    pub(in crate::transport) id: MemberId,
    /// The location of the linked process.
    pub(in crate::transport) first: Place,
    /// The location of the caller.
    pub(in crate::transport) caller: Place,
    /// Whether both are known to run, and the caller must end.
    pub(in crate::transport) is_certain: bool,
}

/// The meaning of a refusal to the caller beyond its text. The numbers are the same in every version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) enum RefusalCode {
    /// Nothing more than the text.
    Other,
    /// The caller was removed from the cluster.
    Removed,
    /// The listener is a standby; the text is the leader's peer URL, or empty.
    Standby,
    /// The link may be accepted a moment later.
    Later,
    /// The caller uses a copy of the data directory of a member that runs.
    Copy,
}

const CODES: [(RefusalCode, u8); 5] = [
    (RefusalCode::Other, 1),
    (RefusalCode::Removed, 2),
    (RefusalCode::Standby, 3),
    (RefusalCode::Later, 4),
    (RefusalCode::Copy, 5),
];

impl Refusal {
    fn code(&self) -> RefusalCode {
        match self {
            Self::Version(_)
            | Self::Malformed(_)
            | Self::Signature
            | Self::Cluster { .. }
            | Self::Receiver { .. }
            | Self::OwnId(_)
            | Self::NotAMember(_)
            | Self::OtherKey(_) => RefusalCode::Other,
            Self::Removed => RefusalCode::Removed,
            Self::Standby(_) => RefusalCode::Standby,
            Self::Copy(processes) if processes.is_certain => RefusalCode::Copy,
            Self::SnapshotBusy | Self::Starting | Self::Copy(_) => RefusalCode::Later,
        }
    }

    /// Appends the body of the frame that refuses a link: `u8` version · `u8` code · text. It has this form in every
    /// version of the protocol.
    pub(in crate::transport) fn put(&self, out: &mut BytesMut) {
        let number = CODES.iter().find(|(code, _)| *code == self.code());
        out.put_u8(PROTOCOL_VERSION);
        out.put_u8(number.map_or(1, |(_, number)| *number));
        if let Self::Standby(leader) = self {
            out.put_slice(leader.as_deref().unwrap_or_default().as_bytes());
        } else {
            out.put_slice(self.to_string().as_bytes());
        }
    }
}

/// Decodes the body of a frame that refuses a link. An unknown code is [`RefusalCode::Other`].
///
/// # Errors
///
/// [`Malformed::Short`]: the body has neither version nor code.
pub(in crate::transport) fn read(body: Bytes) -> Result<(RefusalCode, String), Malformed> {
    let mut cursor = Cursor::new(body);
    let (_, number) = (cursor.u8()?, cursor.u8()?);
    let code = CODES.iter().find(|(_, known)| *known == number);
    let text = cursor.rest();
    let text = String::from_utf8_lossy(text.get(..REASON_BYTES_MAX).unwrap_or(&text));
    let printable = text.chars().filter(|letter| !letter.is_control()).collect();
    Ok((
        code.map_or(RefusalCode::Other, |(code, _)| *code),
        printable,
    ))
}
