//! Serving a connection of HTTP/2.
//!
//! The calls of a connection run within its task, and not as tasks of their own. So they stay on its thread, the driver wakes
//! it once for all their results, the responses of a turn share one write, and no call outlives its connection.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop::unconstrained;
use tracing::debug;

use super::activity::{Activity, BodyLength, IdleEvent, RequestGuard};
use super::frames::Received;
use super::http2_requests::Requests;
use super::interrupts::{GRACE, Interrupt};
use crate::http::http1::head::HEAD_BYTES_MAX;
use crate::http::v3::stall::{Stalls, TimedCall};

/// The open calls of a connection. A client queues further ones.
const STREAMS_MAX: u32 = 4096;

/// The bytes that a client may send before a handler reads them. Only streams leave them unread, and those are counted.
const STREAM_WINDOW: u32 = 128 << 10;

/// The same for a connection. h2 disconnects a client with more than one unread small frame for each 512 bytes of it, and a
/// client that renews thousands of leases sends them in a burst.
const CONNECTION_WINDOW: u32 = 16 << 20;

/// The bytes of a stream's responses that wait for its client before the handler does.
const STREAM_BUFFER_BYTES: usize = 64 << 10;

/// The calls that a client may cancel before they have started. With more it is disconnected.
const EARLY_RESETS_MAX: usize = 1024;

/// The bytes that are collected for one write.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// The calls that may end in one turn, after which the thread serves its other connections.
const CALLS_PER_TURN: usize = 256;

/// A byte stream of any kind, so that hyper's server is compiled once.
pub(super) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Io for S {}

/// The socket, with a write buffer. It ignores hyper's flushes, which follow nearly every response: each turn ends with one.
struct Wire {
    stream: Box<dyn Io>,
    received: Received,
    unsent: BytesMut,
    activity: Arc<Activity>,
}

/// A value that hyper and the connection's task share. Only that task uses it.
struct Shared<T>(Arc<Mutex<T>>);

/// The calls of a connection.
struct Calls {
    /// Those that hyper has started since the last turn.
    new: Shared<Vec<BoxFuture<'static, ()>>>,
    running: FuturesUnordered<TimedCall>,
    stalls: Stalls,
    /// Held while any runs: the connection is not idle then.
    guard: Option<RequestGuard>,
    activity: Arc<Activity>,
}

/// Serves a connection that began with `early`, until it ends.
pub(super) async fn serve(
    stream: Box<dyn Io>,
    early: Bytes,
    requests: Requests,
    activity: Arc<Activity>,
    interrupts: &mut (dyn Stream<Item = Interrupt> + Unpin + Send),
) {
    let wire = Shared::new(Wire {
        stream,
        received: Received::new(&early, activity.client().clone()),
        unsent: BytesMut::new(),
        activity: activity.clone(),
    });
    let mut calls = Calls {
        new: Shared::new(Vec::new()),
        running: FuturesUnordered::new(),
        stalls: requests.stalls.clone(),
        guard: None,
        activity,
    };
    // The preface is no request whose head could time out.
    drop(calls.activity.start_request(BodyLength::Known(0)));
    let requests = Arc::new(requests);
    let service = service_fn(move |request| {
        let requests = requests.clone();
        async move { Ok::<_, !>(requests.respond(request).await) }
    });
    let mut connection = pin!(
        http2::Builder::new(calls.new.clone())
            .auto_date_header(false)
            .max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
            .max_concurrent_streams(STREAMS_MAX)
            .max_pending_accept_reset_streams(EARLY_RESETS_MAX)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_send_buf_size(STREAM_BUFFER_BYTES)
            .serve_connection(TokioIo::new(wire.clone()), service)
    );
    let mut turn = |connection: Pin<&mut (dyn Future<Output = hyper::Result<()>> + Send)>,
                    context: &mut Context<'_>| {
        let polled = connection.poll(context).map_err(io::Error::other);
        calls.poll(context);
        match wire.lock().poll_send(context) {
            Poll::Ready(Err(error)) if polled.is_pending() => Poll::Ready(Err(error)),
            Poll::Ready(_) | Poll::Pending => polled,
        }
    };
    let ended = poll_fn(|context| {
        if let Poll::Ready(ended) = turn(connection.as_mut(), context) {
            return Poll::Ready(Some(ended));
        }
        while let Some(Interrupt::IdleEvent(IdleEvent::Idle)) =
            ready!(interrupts.poll_next_unpin(context))
        {
            wire.lock().shrink();
        }
        Poll::Ready(None)
    });
    let ended = match ended.await {
        Some(ended) => ended,
        None => {
            connection.as_mut().graceful_shutdown();
            let last = poll_fn(|context| turn(connection.as_mut(), context));
            tokio::time::timeout(GRACE, last)
                .await
                .unwrap_or(Err(io::ErrorKind::TimedOut.into()))
        }
    };
    if let Err(error) = ended {
        debug!("HTTP/2 connection closed: {error}");
    }
}

impl Calls {
    /// Polls the calls that are new or were woken. Their responses wake the task again, and the next turn sends them.
    fn poll(&mut self, context: &mut Context<'_>) {
        let time = |call| self.stalls.time(call);
        self.running.extend(self.new.lock().drain(..).map(time));
        if self.guard.is_none() && !self.running.is_empty() {
            let guard = self
                .guard
                .insert(self.activity.start_request(BodyLength::Known(0)));
            guard.set_watch();
        }
        for _ in 0..CALLS_PER_TURN {
            // tokio's budget is one for the task: once it is used up, each remaining call would be polled in vain.
            match pin!(unconstrained(self.running.next())).poll(context) {
                Poll::Ready(Some(())) => {}
                Poll::Ready(None) => return self.guard = None,
                Poll::Pending => return,
            }
        }
        context.waker().wake_by_ref();
    }
}

impl<T> Shared<T> {
    fn new(value: T) -> Self {
        Self(Arc::new(Mutex::new(value)))
    }

    fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F>
    for Shared<Vec<BoxFuture<'static, ()>>>
{
    fn execute(&self, call: F) {
        self.lock().push(Box::pin(call));
    }
}

impl Wire {
    /// Sends the buffered bytes, and notes whether the client takes them.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let written = Pin::new(&mut self.stream).poll_write(context, &self.unsent);
            self.activity.note_write(written.is_pending());
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.unsent.advance(written),
            }
        }
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.activity.note_write(flushed.is_pending());
        flushed
    }

    /// Frees the buffer of an idle connection.
    fn shrink(&mut self) {
        self.unsent = BytesMut::from(&self.unsent[..]);
    }
}

impl AsyncRead for Shared<Wire> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut wire = self.lock();
        let start = buffer.filled().len();
        loop {
            buffer.put_slice(&wire.received.take(buffer.remaining())?);
            if buffer.filled().len() > start {
                return Poll::Ready(Ok(()));
            }
            ready!(Pin::new(&mut wire.stream).poll_read(context, buffer))?;
            if buffer.filled().len() == start {
                return Poll::Ready(Ok(()));
            }
            wire.received.push(&buffer.filled()[start..]);
            buffer.set_filled(start);
        }
    }
}

impl AsyncWrite for Shared<Wire> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut wire = self.lock();
        if wire.unsent.len() >= WRITE_BYTES_MAX {
            ready!(wire.poll_send(context))?;
        }
        let taken = bytes.len().min(WRITE_BYTES_MAX);
        wire.unsent.extend_from_slice(&bytes[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut wire = self.lock();
        ready!(wire.poll_send(context))?;
        Pin::new(&mut wire.stream).poll_shutdown(context)
    }
}
