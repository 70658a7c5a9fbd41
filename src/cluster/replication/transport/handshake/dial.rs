//! Opens links.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::{Instant, timeout};

use oxetcd_base::cluster::{Address, MemberId, PublicKey};
use oxetcd_system::net::connect_tcp;
use oxetcd_system::net::links::{self, Binding, LinkStream};

use super::hello::{HELLO_BYTES_MAX, Hello, Side};
use super::refusal::{self, RefusalCode};
use crate::transport::http::{ANSWER_BYTES_MAX, Failure, connect_options};
use crate::transport::timeouts::scaled;
use crate::transport::wire::frame::{self, FRAME_BYTES_MAX, TooLarge};
use crate::transport::wire::kind::Kind;
use crate::transport::wire::stream::{Ended, FrameStream};
use crate::transport::{Identity, Local, Purpose};

/// The timeout for opening a link, from name lookup to the verdict.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout for writing a request.
const WRITE_MAX: Duration = Duration::from_secs(5);

/// The name, the address and the key of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::transport) struct Target {
    pub(in crate::transport) name: String,
    /// The address of its peer port.
    pub(in crate::transport) address: Address,
    /// The key that it must hold.
    pub(in crate::transport) key: PublicKey,
}

/// An open link.
pub struct Link {
    pub(in crate::transport) stream: FrameStream<LinkStream>,
    /// The listener: it holds the key that this names.
    pub listener: Identity,
    /// The value that binds signatures and proofs to this link.
    pub binding: Binding,
}

/// The reason why a link could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// The address cannot be reached, or does not speak the peer protocol.
    #[error("{0}")]
    Failed(Failure),
    /// The listener refused the link, for this reason.
    #[error("link refused by the peer: {0}")]
    Refused(String),
    /// The listener refused it, and may accept it a moment later.
    #[error("link refused by the peer: {0}")]
    Later(String),
    /// The listener is a standby; the peer URL of the leader, if it knows one.
    #[error("link refused by the peer: it is a standby")]
    Standby(Option<String>),
    /// The expected member reports that this member was removed from the cluster.
    #[error("the peer reports that this member was removed from the cluster")]
    Removed,
    /// The expected member reports that another process with this member's key runs; with its description.
    #[error("link refused by the peer: {0}")]
    IsCopy(String),
    /// The listener, which has this name, does not support the oldest cluster version that serves.
    #[error("{0} runs a release before 0.9.0, which is not supported: upgrade it")]
    TooOld(String),
}

impl From<Failure> for DialError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        Self::Failed(Failure::Unreachable(error))
    }
}

impl From<Ended> for DialError {
    fn from(ended: Ended) -> Self {
        Self::Failed(ended.into())
    }
}

impl From<Ended> for Failure {
    fn from(ended: Ended) -> Self {
        match ended {
            Ended::Closed => {
                let kind = io::ErrorKind::ConnectionAborted;
                Self::Unreachable(io::Error::new(kind, "the connection was closed"))
            }
            Ended::Broken(error) => Self::Unreachable(error),
            Ended::ProtocolError(error) => Self::Answer(error.to_string()),
        }
    }
}

/// Opens a link for this purpose at `address`: to the member with this id and this key, or to any.
///
/// # Errors
///
/// - [`DialError::Failed`]: the address cannot be reached, the response did not come in time, it is not that of a peer
///   port, or the listener does not hold the expected key.
/// - [`DialError::Refused`], [`DialError::Later`], [`DialError::Standby`], [`DialError::Removed`], [`DialError::IsCopy`]:
///   the listener refused the link.
pub async fn dial(
    local: &Local,
    expected: Option<(MemberId, PublicKey)>,
    address: &Address,
    purpose: Purpose,
) -> Result<Link, DialError> {
    timeout(
        scaled(DIAL_TIMEOUT),
        open(local, expected, address, purpose),
    )
    .await
    .unwrap_or_else(|_| Err(crate::transport::timed_out("waiting for the answer").into()))
}

async fn open(
    local: &Local,
    expected: Option<(MemberId, PublicKey)>,
    address: &Address,
    purpose: Purpose,
) -> Result<Link, DialError> {
    let stream = connect_tcp(address, connect_options())
        .await
        .map_err(|error| Failure::Unreachable(error.into()))?;
    let stream = local.tls.connect(&address.host, stream).await;
    let stream = stream.map_err(describe_handshake)?;
    let binding = links::binding(&stream)?;
    let mut stream = FrameStream::new(stream, scaled(WRITE_MAX), HELLO_BYTES_MAX);
    let to = expected.map(|(id, _)| id);
    let put = |out: &mut BytesMut| {
        Hello::put(local, purpose, to, (Side::Caller, &binding), out);
    };
    frame::put(Kind::Hello, stream.batch(), put).map_err(too_large)?;
    stream.flush().await?;
    let response = stream.next(scaled(DIAL_TIMEOUT)).await?;
    if response.kind == Kind::Refused {
        return Err(read_unsigned_refusal(response.body)?);
    }
    if response.kind != Kind::Hello {
        return Err(unexpected("a frame that is not a hello").into());
    }
    let listener = Hello::read(&response.body, (Side::Listener, &binding))
        .map_err(|refusal| Failure::Answer(refusal.to_string()))?;
    let listener = listener.identity;
    let is_expected = expected.is_none_or(|expected| expected == (listener.id, listener.key));
    let verdict = stream.next(scaled(DIAL_TIMEOUT)).await?;
    if verdict.kind == Kind::Refused {
        let (code, text) = read_refusal(verdict.body)?;
        let is_own_cluster = listener.cluster.is_some() && listener.cluster == local.cluster;
        let is_authenticated = expected.is_some() && is_expected && is_own_cluster;
        return Err(match code {
            RefusalCode::Removed if is_authenticated => DialError::Removed,
            RefusalCode::Copy if is_authenticated => DialError::IsCopy(text),
            RefusalCode::Later => DialError::Later(text),
            RefusalCode::Other
            | RefusalCode::Removed
            | RefusalCode::Standby
            | RefusalCode::Copy => DialError::Refused(text),
        });
    }
    if verdict.kind != Kind::Accepted {
        return Err(unexpected("no verdict after the hello").into());
    }
    if !is_expected {
        let Identity { id, name, .. } = listener;
        let what = format!("another member answers there: {name} ({id})");
        return Err(Failure::Answer(what).into());
    }
    stream.set_frame_bytes_max(match purpose {
        Purpose::Messages | Purpose::Snapshot => FRAME_BYTES_MAX,
        Purpose::Join | Purpose::AddressCheck | Purpose::Administration => ANSWER_BYTES_MAX,
    });
    Ok(Link {
        stream,
        listener,
        binding,
    })
}

/// Reads the refusal of a listener that sent no hello. It is not authenticated, so it cannot end this member.
fn read_unsigned_refusal(body: Bytes) -> Result<DialError, Failure> {
    let (code, text) = read_refusal(body)?;
    Ok(match code {
        RefusalCode::Standby => DialError::Standby(Some(text).filter(|url| !url.is_empty())),
        RefusalCode::Later => DialError::Later(text),
        RefusalCode::Other | RefusalCode::Removed | RefusalCode::Copy => DialError::Refused(text),
    })
}

fn read_refusal(body: Bytes) -> Result<(RefusalCode, String), Failure> {
    refusal::read(body).map_err(|error| Failure::Answer(error.to_string()))
}

/// Classifies a failed TLS handshake. A port that sends something else, such as an HTTP error, is not a peer port.
fn describe_handshake(error: io::Error) -> Failure {
    if error.kind() == io::ErrorKind::InvalidData {
        return Failure::Answer(format!("not an oxetcd peer port, or another CA: {error}"));
    }
    Failure::Unreachable(error)
}

fn unexpected(what: &str) -> Failure {
    Failure::Answer(format!("not a valid answer: {what}"))
}

fn too_large(TooLarge(bytes): TooLarge) -> Failure {
    Failure::Answer(format!("{bytes} bytes are too many for one frame"))
}

impl Link {
    /// Sends a request and waits for its response. The time limit grows with an election timeout above one second.
    ///
    /// # Errors
    ///
    /// - [`Failure::Unreachable`]: the link was lost, or the timeout passed.
    /// - [`Failure::Answer`]: the response is not one.
    pub async fn ask(mut self, request: &[u8], time_limit: Duration) -> Result<Bytes, Failure> {
        self.exchange(request, time_limit).await
    }

    /// Does the same as [`Link::ask`], and leaves the link open. After an error or a cancellation, the link must be dropped.
    pub async fn exchange(
        &mut self,
        request: &[u8],
        time_limit: Duration,
    ) -> Result<Bytes, Failure> {
        let end = Instant::now() + scaled(time_limit);
        self.stream.send(Kind::Request, request).await?;
        let left = end.saturating_duration_since(Instant::now());
        let response = self.stream.next(left).await?;
        if response.kind != Kind::Answer {
            return Err(unexpected("a frame of another kind"));
        }
        Ok(response.body)
    }
}
