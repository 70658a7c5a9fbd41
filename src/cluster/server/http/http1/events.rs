//! Sends the events of a watch.
//!
//! hyper sends the head of the response. Then the connection leaves it, until the next request: a watch may wait for days,
//! for which hyper would keep two buffers of 8 KiB, and an event may have thousands of watchers.

use std::future::poll_fn;
use std::io::{self, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use bytes::{BufMut, Bytes, BytesMut};
use futures_util::StreamExt;
use hyper::header::{CONNECTION, HeaderMap};
use hyper::{Request, Version};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

use super::body::Chunks;
use super::socket::Socket;
use crate::http::conn::activity::RequestGuard;
use crate::http::reply::Reply;

/// Number of bytes that are sent together if a client did not take earlier ones in time; the last piece may make it more.
const TOGETHER_BYTES: usize = 4 << 10;

/// The events that are sent on a connection when hyper has sent the head of the response.
pub(crate) struct Events {
    chunks: Chunks,
    /// Held until the last one is sent.
    _guard: RequestGuard,
}

/// The slot in which a request leaves its events for the task of its connection.
pub(crate) struct Handover {
    events: Mutex<Option<Events>>,
    stop: watch::Receiver<bool>,
}

impl Handover {
    /// Creates the slot for a connection that ends with the signal `stop`.
    pub(crate) fn new(stop: watch::Receiver<bool>) -> Self {
        Self {
            events: Mutex::default(),
            stop,
        }
    }

    /// Takes the events of `reply`, if it has some and the connection stays open after them. Otherwise hyper sends them.
    pub(crate) fn put<B>(&self, request: &Request<B>, reply: &mut Reply, guard: RequestGuard) {
        let stays_open = |headers: &HeaderMap| {
            let mut values = headers.get_all(CONNECTION).iter();
            values.all(|value| value.as_bytes().eq_ignore_ascii_case(b"keep-alive"))
        };
        let is_plain = reply.body().is_watch()
            && !*self.stop.borrow()
            && request.version() == Version::HTTP_11
            && stays_open(request.headers())
            && stays_open(reply.headers());
        match is_plain.then(|| reply.body_mut().take_events()).flatten() {
            Some(chunks) => {
                let events = Events {
                    chunks,
                    _guard: guard,
                };
                *self.lock() = Some(events);
            }
            None => reply.body_mut().keep(guard),
        }
    }

    /// Takes the events of the last request, if it has some.
    pub(crate) fn take(&self) -> Option<Events> {
        self.lock().take()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Events>> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Events {
    /// Sends them in chunks, as they come, and the end of the body.
    ///
    /// # Errors
    ///
    /// The client closed the connection, or writing failed.
    pub(crate) async fn send<S>(&mut self, socket: &mut Socket<S>) -> io::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        loop {
            let mut out = BytesMut::new();
            let mut has_ended = false;
            poll_fn(|context| {
                socket.check_watch(context)?;
                while !has_ended && out.len() < TOGETHER_BYTES {
                    match self.chunks.poll_next_unpin(context) {
                        Poll::Ready(Some(piece)) => put_chunk(&mut out, &piece),
                        Poll::Ready(None) => {
                            out.extend_from_slice(b"0\r\n\r\n");
                            has_ended = true;
                        }
                        Poll::Pending if out.is_empty() => return Poll::Pending,
                        Poll::Pending => break,
                    }
                }
                Poll::Ready(io::Result::Ok(()))
            })
            .await?;
            socket.write_all(&out).await?;
            socket.flush().await?;
            if has_ended {
                return Ok(());
            }
        }
    }
}

fn put_chunk(out: &mut BytesMut, piece: &Bytes) {
    // An empty chunk would end the body.
    if piece.is_empty() {
        return;
    }
    out.reserve(piece.len() + 16);
    // Writing to memory cannot fail.
    let _ = write!(out.writer(), "{:X}\r\n", piece.len());
    out.extend_from_slice(piece);
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use hyper::Response;

    use oxetcd_system::limits::{Client, peer_port};

    use super::*;
    use crate::http::conn::activity::{Activity, BodyLength};
    use crate::http::http1::body::Body;

    /// Nobody takes the events any more when the server stops, and without them the response would not end.
    #[test]
    fn hyper_sends_the_events_of_a_watch_that_begins_while_the_server_stops() {
        let (stop, stopped) = watch::channel(false);
        let handover = Handover::new(stopped);
        for is_stopping in [false, true] {
            stop.send_replace(is_stopping);
            let client = Client::new(peer_port(1), [127, 0, 0, 1].into());
            let guard = Activity::new(client).start_request(BodyLength::Known(0));
            let mut reply = Response::new(Body::stream(Box::pin(futures_util::stream::empty())));
            handover.put(&Request::new(()), &mut reply, guard);
            assert_eq!(reply.body().is_watch(), is_stopping);
            assert_eq!(handover.take().is_some(), !is_stopping);
        }
    }
}
