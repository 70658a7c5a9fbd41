//! The transfer of a snapshot: on a separate link, in chunks, acknowledged once it is durable.
//!
//! The sender sends the length of the image and Raft's message with the snapshot's metadata, then the image in chunks.
//! The receiver responds when the image is on disk under its final name, or with the reason why it is not.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::sleep;
use tracing::{info, warn};

use oxetcd_base::cluster::MemberId;
use oxetcd_base::metrics::rare;

use crate::consensus::message::{Body, Message, RaftMessage};
use crate::transport::handshake::dial::{DialError, Target, dial};
use crate::transport::timeouts::scaled;
use crate::transport::wire::cursor::{Cursor, Malformed};
use crate::transport::wire::frame::{self, FrameError, TooLarge};
use crate::transport::wire::kind::Kind;
use crate::transport::wire::message::{put_snapshot, read_snapshot};
use crate::transport::wire::stream::{Ended, FrameStream};
use crate::transport::{Handlers, Identity, IsLeader, Local, Purpose};
use crate::wal::SnapshotMeta;

/// The size of a chunk, in bytes.
const CHUNK_BYTES: usize = 256 * 1024;

/// Number of chunks that are in memory between the disk and the connection.
const CHUNKS_MAX: usize = 4;

/// The timeout for receiving or sending one chunk.
pub(in crate::transport) const IDLE_MAX: Duration = Duration::from_secs(15);

/// The timeout for the receiver's response after the last chunk.
const STORE_TIMEOUT: Duration = Duration::from_secs(120);

/// Time to wait for the receiver's reason after it stopped reading.
const REASON_WAIT: Duration = Duration::from_secs(1);

/// The pause before a failure is reported, which delays the next attempt.
const FAILURE_PAUSE: Duration = Duration::from_millis(500);

/// Time for which a snapshot waits until its sender is known to lead: its first heartbeat may still be on its way.
const LEADER_WAIT: Duration = Duration::from_secs(2);

/// The polling interval during that time.
const LEADER_INTERVAL: Duration = Duration::from_millis(10);

/// Number of bytes of the receiver's reason that are logged.
const REASON_BYTES_MAX: usize = 1024;

/// A snapshot's image that is about to be sent.
pub struct SnapshotBody {
    /// Its length in bytes.
    pub length: u64,
    /// Its bytes; read on a thread that may block.
    pub bytes: Box<dyn io::Read + Send>,
}

/// Opens the snapshot with exactly this metadata; fails if there is none. May block.
pub type OpenSnapshot = Arc<dyn Fn(&SnapshotMeta) -> io::Result<SnapshotBody> + Send + Sync>;

/// Stores a snapshot of this length in bytes: reads the bytes to their end, verifies them, and returns once they are on
/// disk under their final name. A read fails if the link is lost; then no file may remain under a snapshot's name. May
/// block.
pub type ReceiveSnapshot =
    Arc<dyn Fn(&SnapshotMeta, u64, &mut dyn io::Read) -> io::Result<()> + Send + Sync>;

/// The reason why a snapshot could not be sent.
#[derive(Debug, thiserror::Error)]
enum SendError {
    /// The message has no snapshot metadata.
    #[error("the message has no snapshot metadata")]
    NotASnapshot,
    /// The file could not be opened or read.
    #[error("cannot read the snapshot: {0}")]
    Read(#[from] io::Error),
    /// The file has another length than announced.
    #[error("the snapshot has {read} bytes, expected {expected}")]
    Length {
        /// The number of bytes that were read.
        read: u64,
        /// The expected number.
        expected: u64,
    },
    /// No connection to the receiver could be opened.
    #[error("{0}")]
    Dial(DialError),
    /// The message with the metadata is too large for a frame; its size in bytes.
    #[error("its metadata is too large: {0} bytes")]
    TooLarge(usize),
    /// The connection ended before the response.
    #[error("{0}")]
    Ended(Ended),
    /// The receiver could not store it, for this reason.
    #[error("the receiver could not store it: {0}")]
    Refused(String),
    /// The receiver's response is a frame of another kind.
    #[error("unexpected answer of the receiver")]
    UnexpectedResponse,
}

/// Returns the index of the snapshot in `message`; 0 if there is none.
pub(in crate::transport) fn index(message: &Message) -> u64 {
    let raft = snapshot_message(message);
    let meta = raft.and_then(|raft| raft.snapshot.as_ref());
    meta.map_or(0, |meta| meta.index)
}

fn snapshot_message(message: &Message) -> Option<&RaftMessage> {
    match &message.body {
        Body::Raft(raft) => Some(raft),
        Body::Forward(_) | Body::StoreHash { .. } | Body::Leases(_) => None,
    }
}

/// The result of sending a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transport) enum Delivery {
    /// The receiver has it on disk.
    Stored,
    /// The transfer failed.
    Failed,
    /// The file cannot be read here.
    Unreadable,
}

/// Sends a snapshot.
pub(in crate::transport) async fn deliver(
    local: &Local,
    target: &Target,
    message: Message,
    open: OpenSnapshot,
) -> Delivery {
    let (index, started) = (index(&message), Instant::now());
    let (name, address) = (&target.name, &target.address);
    info!(index, peer = %name, %address, "sending snapshot");
    let sending = rare::raise("etcd_network_snapshot_send_inflights_total", &[name]);
    let sent = send(local, target, &message, open).await;
    drop(sending);
    match sent {
        Ok(bytes) => {
            rare::count("etcd_network_snapshot_send_success", &[name]);
            rare::observe(
                "etcd_network_snapshot_send_total_duration_seconds",
                &[name],
                started,
            );
            let seconds = format_args!("{:.1}", started.elapsed().as_secs_f64());
            info!(index, peer = %name, bytes, seconds, "snapshot sent");
            Delivery::Stored
        }
        Err(error) => {
            warn!(index, peer = %name, %address, %error, "snapshot not sent");
            rare::count("etcd_network_snapshot_send_failures", &[name]);
            let is_unreadable = matches!(error, SendError::Read(_) | SendError::Length { .. });
            if is_unreadable {
                return Delivery::Unreadable;
            }
            sleep(FAILURE_PAUSE).await;
            Delivery::Failed
        }
    }
}

async fn send(
    local: &Local,
    target: &Target,
    message: &Message,
    open: OpenSnapshot,
) -> Result<u64, SendError> {
    let raft = snapshot_message(message).ok_or(SendError::NotASnapshot)?;
    let meta = raft.snapshot.clone().ok_or(SendError::NotASnapshot)?;
    let opening = spawn_blocking(move || open(&meta)).await;
    let SnapshotBody { length, bytes } = opening.map_err(io::Error::from)??;
    let expected = Some((message.to, target.key));
    let link = dial(local, expected, &target.address, Purpose::Snapshot)
        .await
        .map_err(SendError::Dial)?;
    let mut stream = link.stream;
    stream.set_write_max(scaled(IDLE_MAX));
    frame::put(Kind::Snapshot, stream.batch(), |out| {
        put_snapshot(length, raft, out);
    })
    .map_err(|TooLarge(bytes)| SendError::TooLarge(bytes))?;
    stream.flush().await.map_err(SendError::Ended)?;
    let (chunks, mut read) = mpsc::channel(CHUNKS_MAX);
    let reading = spawn_blocking(move || read_chunks(bytes, &chunks));
    let mut sent = 0;
    while let Some(chunk) = read.recv().await {
        sent += chunk.len() as u64;
        // The receiver may have sent a reason before it closed the connection.
        if let Err(ended) = stream.send(Kind::Chunk, &chunk).await {
            let reason = read_response(&mut stream, scaled(REASON_WAIT)).await.err();
            return Err(reason.unwrap_or(SendError::Ended(ended)));
        }
    }
    reading.await.map_err(io::Error::from)??;
    if sent != length {
        return Err(SendError::Length {
            read: sent,
            expected: length,
        });
    }
    read_response(&mut stream, STORE_TIMEOUT).await?;
    Ok(length)
}

/// Waits for the receiver's response.
///
/// # Errors
///
/// - [`SendError::Refused`]: the receiver could not store the snapshot.
/// - [`SendError::UnexpectedResponse`]: it sent another frame.
/// - [`SendError::Ended`]: the connection ended, or the response did not come in time.
async fn read_response<Io>(stream: &mut FrameStream<Io>, wait: Duration) -> Result<(), SendError>
where
    Io: AsyncRead + AsyncWrite + Unpin,
{
    match stream.next(wait).await {
        Ok(frame) if frame.kind == Kind::Stored => Ok(()),
        Ok(frame) if frame.kind == Kind::Failed => {
            let body = Cursor::new(frame.body).rest();
            let reason = body.get(..REASON_BYTES_MAX).unwrap_or(&body);
            let reason = String::from_utf8_lossy(reason).escape_debug().to_string();
            Err(SendError::Refused(reason))
        }
        Ok(_) => Err(SendError::UnexpectedResponse),
        Err(ended) => Err(SendError::Ended(ended)),
    }
}

fn read_chunks(mut bytes: Box<dyn io::Read + Send>, to: &mpsc::Sender<Bytes>) -> io::Result<()> {
    loop {
        let mut chunk = BytesMut::zeroed(CHUNK_BYTES);
        let length = match bytes.read(&mut chunk) {
            Ok(0) => return Ok(()),
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        chunk.truncate(length);
        if to.blocking_send(chunk.freeze()).is_err() {
            // The connection was lost; the sending side reports its error.
            return Ok(());
        }
    }
}

/// Receives a snapshot for the member `to` on a new link and stores it. Returns Raft's message.
///
/// # Errors
///
/// - [`Ended::Closed`]: the sender closed the link.
/// - [`Ended::Broken`]: the link was lost or timed out, the sender does not lead, or the snapshot could not be stored.
/// - [`Ended::ProtocolError`]: the sender sent something else than a snapshot.
pub(in crate::transport) async fn receive<Io>(
    stream: &mut FrameStream<Io>,
    (peer, to): (&Identity, MemberId),
    handlers: &Handlers,
) -> Result<Message, Ended>
where
    Io: AsyncRead + AsyncWrite + Unpin,
{
    let frame = stream.next(scaled(IDLE_MAX)).await?;
    if frame.kind != Kind::Snapshot {
        return Err(protocol_error("a frame before the start of the snapshot"));
    }
    let (length, raft) = read_snapshot(frame.body).map_err(FrameError::from)?;
    let Some(meta) = raft.snapshot.clone() else {
        return Err(protocol_error("a snapshot without metadata"));
    };
    if !is_from_leader(&handlers.is_leader, peer.id, raft.term).await {
        let what = "only the leader of the current term sends snapshots";
        return fail(
            stream,
            io::Error::new(io::ErrorKind::PermissionDenied, what),
        )
        .await;
    }
    info!(index = meta.index, bytes = length, peer = %peer.name, "receiving snapshot");
    let (parts, incoming) = mpsc::channel(CHUNKS_MAX);
    let store = handlers.receive.clone();
    let storing = spawn_blocking(move || {
        let mut bytes = Incoming {
            parts: incoming,
            current: Bytes::new(),
            missing: length,
        };
        store(&meta, length, &mut bytes)?;
        // A snapshot that was stored without its end is not the one that was sent.
        match io::copy(&mut bytes, &mut io::sink())? {
            0 => Ok(()),
            more => Err(io::Error::other(format!("{more} bytes after its end"))),
        }
    });
    // `parts` is passed by value: if this fails, the storing thread ends before it is waited for.
    let received = receive_parts(stream, length, parts).await;
    let stored = join(storing).await;
    match (received, stored) {
        (Ok(()), Ok(())) => Ok(Message {
            from: peer.id,
            to,
            body: Body::Raft(raft),
        }),
        (Ok(()), Err(error)) => fail(stream, error).await,
        (Err(ended), _) => Err(ended),
    }
}

/// Tells the sender why the snapshot is not stored.
async fn fail<Io, T>(stream: &mut FrameStream<Io>, error: io::Error) -> Result<T, Ended>
where
    Io: AsyncRead + AsyncWrite + Unpin,
{
    let reason = error.to_string();
    // The sender may be gone.
    let _ = stream.send(Kind::Failed, reason.as_bytes()).await;
    let _ = stream.shut_down().await;
    Err(error.into())
}

/// Returns whether the sender leads in this term, or is known to within a moment.
async fn is_from_leader(is_leader: &IsLeader, from: MemberId, term: u64) -> bool {
    let started = Instant::now();
    while !is_leader(from, term) {
        if started.elapsed() >= scaled(LEADER_WAIT) {
            return false;
        }
        sleep(LEADER_INTERVAL).await;
    }
    true
}

/// Passes the received chunks, `length` bytes in all, to the storing thread. Returns early, without an error, if that
/// thread has ended: its result is the error.
async fn receive_parts<Io>(
    stream: &mut FrameStream<Io>,
    length: u64,
    parts: mpsc::Sender<Bytes>,
) -> Result<(), Ended>
where
    Io: AsyncRead + AsyncWrite + Unpin,
{
    let mut missing = length;
    while missing > 0 {
        let frame = stream.next(scaled(IDLE_MAX)).await?;
        let bytes = frame.body.len() as u64;
        if frame.kind != Kind::Chunk || bytes == 0 {
            return Err(protocol_error("another frame within a snapshot"));
        }
        missing = missing
            .checked_sub(bytes)
            .ok_or_else(|| protocol_error("a snapshot that is longer than announced"))?;
        if parts.send(frame.body).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

async fn join(storing: JoinHandle<io::Result<()>>) -> io::Result<()> {
    storing.await.unwrap_or_else(|error| Err(error.into()))
}

fn protocol_error(what: &'static str) -> Ended {
    FrameError::from(Malformed::Impossible(what)).into()
}

/// The received bytes, as a blocking reader. It ends without an error only after all announced bytes.
struct Incoming {
    parts: mpsc::Receiver<Bytes>,
    current: Bytes,
    missing: u64,
}

impl io::Read for Incoming {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.is_empty() && self.missing > 0 {
            let Some(part) = self.parts.blocking_recv() else {
                let what = "the link was lost before the end of the snapshot";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, what));
            };
            self.missing = self.missing.saturating_sub(part.len() as u64);
            self.current = part;
        }
        let length = buffer.len().min(self.current.len());
        if let (Some(target), Some(source)) = (buffer.get_mut(..length), self.current.get(..length))
        {
            target.copy_from_slice(source);
        }
        self.current.advance(length);
        Ok(length)
    }
}
