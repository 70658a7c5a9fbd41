//! Why a link is refused, as the listener decides it and as the caller reads it.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};

use super::PROTOCOL_VERSION;
use super::active_link::Place;
use super::wire::{Cursor, Malformed};
use crate::cluster::{ClusterId, MemberId};

/// How many bytes of a refusal's reason are read.
const REASON_BYTES_MAX: usize = 1024;

/// Why a link is refused. `Display` is the reason that both sides log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The caller uses another version of the protocol.
    Version(u8),
    /// The hello is not valid.
    Malformed(Malformed),
    /// The hello is not signed by the key that it names, or it was signed for another connection.
    Signature,
    /// The caller belongs to another cluster.
    Cluster {
        /// The receiver's cluster.
        own: ClusterId,
        /// The caller's cluster.
        theirs: ClusterId,
    },
    /// The caller expects another member here.
    Receiver {
        /// The receiver.
        own: MemberId,
        /// Its name.
        name: String,
        /// The id that the caller expects.
        expected: MemberId,
    },
    /// The caller has the id of the receiver.
    OwnId(MemberId),
    /// The caller is not a member as far as the receiver knows.
    NotAMember(MemberId),
    /// The caller has the id of a member, and another key.
    OtherKey(MemberId),
    /// The caller was removed from the receiver's cluster.
    Removed,
    /// Another process with the caller's key has a link.
    Copy(Box<TwoProcesses>),
    /// Another snapshot is being received.
    SnapshotBusy,
    /// The receiver is a standby; the peer URL of the leader, if it knows one.
    Standby(Option<String>),
    /// The receiver is not a member yet.
    Starting,
}

/// Two processes with the key of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TwoProcesses {
    /// The name of the member.
    pub(super) name: String,
    /// Its id.
    pub(super) id: MemberId,
    /// Where the one with the link is.
    pub(super) first: Place,
    /// Where the caller is.
    pub(super) caller: Place,
    /// Whether both are known to run, and the caller must end.
    pub(super) is_certain: bool,
}

/// What a refusal means to the caller beyond its text. The numbers are the same in every version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RefusalCode {
    /// Nothing more than the text.
    Other,
    /// The caller was removed from the cluster.
    Removed,
    /// A standby answered; the text is the leader's peer URL, or empty.
    Standby,
    /// The same may be accepted a moment later.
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

    /// Append the body of the frame that refuses a link: `u8` version · `u8` code · text. It has this form in every
    /// version of the protocol.
    pub(super) fn put(&self, out: &mut BytesMut) {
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

/// Decode the body of a frame that refuses a link. An unknown code is [`RefusalCode::Other`].
///
/// # Errors
///
/// [`Malformed::Short`]: the body has neither version nor code.
pub(super) fn read(body: Bytes) -> Result<(RefusalCode, String), Malformed> {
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

impl From<Malformed> for Refusal {
    fn from(malformed: Malformed) -> Self {
        Self::Malformed(malformed)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(version) => write!(
                f,
                "version {PROTOCOL_VERSION} of the peer protocol is spoken here, and version {version} by the caller: \
                 run the same version of oxetcd on all members"
            ),
            Self::Malformed(malformed) => write!(f, "the hello is not valid: {malformed}"),
            Self::Signature => f.write_str("the hello is not signed by the key that it names"),
            Self::Cluster { own, theirs } => {
                write!(f, "cluster id mismatch: {own} here, {theirs} at the caller")
            }
            Self::Receiver {
                own,
                name,
                expected,
            } => write!(
                f,
                "member id mismatch: {own} ({name}) here, {expected} expected by the caller"
            ),
            Self::OwnId(id) => write!(f, "the caller has the id of the receiver, {id}"),
            Self::NotAMember(id) => write!(f, "{id} is not the id of a member of this cluster"),
            Self::OtherKey(id) => write!(f, "the member {id} has another key"),
            Self::Removed => f.write_str("the member of this id was removed from the cluster"),
            Self::Copy(processes) => {
                let TwoProcesses {
                    name,
                    id,
                    first,
                    caller,
                    ..
                } = &**processes;
                write!(
                    f,
                    "the member {name} ({id}) runs at {} (from {}), and the process at {} (from {}) uses a copy of its data \
                     directory: stop one of them, and start it with an empty data directory and another -name",
                    first.peer_url, first.source, caller.peer_url, caller.source
                )
            }
            Self::SnapshotBusy => f.write_str("another snapshot is being received"),
            Self::Standby(_) => f.write_str("this host is a standby"),
            Self::Starting => f.write_str("it is still starting, and not a member yet"),
        }
    }
}
