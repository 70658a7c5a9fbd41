//! The encoding of peer messages, without a link. `tests/fuzz` reads and writes it here with the code of members.

use std::io;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};

use oxetcd_base::cluster::MemberId;

use super::handshake::hello::{HELLO_BYTES_MAX, Hello};
use super::handshake::refusal;
use super::snapshot::transfer::{self, IDLE_MAX};
use super::wire::frame::{self, FRAME_BYTES_MAX};
use super::wire::kind::Kind;
use super::wire::message;
use super::wire::stream::{Ended, FrameStream};
use super::{Handlers, Identity};
use crate::consensus::message::{Body, Message};

/// Returns the frames that carry a message; none if it is too large.
pub fn encode_message(body: &Body) -> Option<Bytes> {
    let mut out = BytesMut::new();
    frame::put_message(body, &mut out).ok()?;
    Some(out.freeze())
}

/// Takes the frame at the front of `bytes`, and decodes the message in it. None if the frame is incomplete or not valid, or
/// has no message.
pub fn decode_message(bytes: &mut BytesMut) -> Option<Body> {
    let frame = frame::take(bytes, FRAME_BYTES_MAX).ok()??;
    message::read(frame.kind, frame.body).ok()?
}

/// Takes the frame at the front of `bytes`, decodes its body, and encodes it again. None if the frame is incomplete or not
/// valid. The signature of a hello is not verified.
pub fn encode_again(bytes: &mut BytesMut) -> Option<Bytes> {
    let frame = frame::take(bytes, FRAME_BYTES_MAX).ok()??;
    let mut out = BytesMut::new();
    let mut put = |kind, body: &dyn Fn(&mut BytesMut)| frame::put(kind, &mut out, body).ok();
    match frame.kind {
        Kind::Hello if frame.body.len() <= HELLO_BYTES_MAX => {
            let (hello, signature) = Hello::read_unverified(&frame.body).ok()?;
            put(Kind::Hello, &|out| {
                hello.put_content(out);
                out.extend_from_slice(&signature);
            })?;
        }
        Kind::Hello => return None,
        Kind::Raft | Kind::Forward | Kind::StoreHash | Kind::Leases => {
            let body = message::read(frame.kind, frame.body).ok()??;
            put(frame.kind, &|out| message::put(&body, out))?;
        }
        Kind::Snapshot => {
            let (length, raft) = message::read_snapshot(frame.body).ok()?;
            put(Kind::Snapshot, &|out| {
                message::put_snapshot(length, &raft, out)
            })?;
        }
        Kind::Refused => {
            // Control characters in it are not kept.
            refusal::read(frame.body.clone()).ok()?;
            put(Kind::Refused, &|out| out.extend_from_slice(&frame.body))?;
        }
        Kind::Accepted
        | Kind::Ping
        | Kind::Pong
        | Kind::Chunk
        | Kind::Stored
        | Kind::Failed
        | Kind::Request
        | Kind::Answer => put(frame.kind, &|out| out.extend_from_slice(&frame.body))?,
    }
    Some(out.freeze())
}

/// Receives a snapshot that the member `from` sends to `to`, and stores it with the `handlers`. Returns the message that it
/// belongs to. Must be called on a tokio runtime.
///
/// # Errors
///
/// The stream ended too early, or it is not that of a snapshot; or the handler's error.
pub async fn receive_snapshot<Io>(
    io: Io,
    (from, to): (&Identity, MemberId),
    handlers: &Handlers,
) -> io::Result<Message>
where
    Io: AsyncRead + AsyncWrite + Unpin,
{
    let mut stream = FrameStream::new(io, IDLE_MAX, FRAME_BYTES_MAX);
    let received = transfer::receive(&mut stream, (from, to), handlers).await;
    received.map_err(|ended| match ended {
        Ended::Broken(error) => error,
        Ended::Closed | Ended::ProtocolError(_) => io::Error::other(ended.to_string()),
    })
}
