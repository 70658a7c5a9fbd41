//! The byte stream of a connection: gives hyper one request at a time, notes what happens, replaces hyper's response to a
//! malformed request, and closes the connection so that the client can read the last response.
//!
//! hyper does not let a service decide any of these.

use std::any::Any;
use std::future::poll_fn;
use std::io;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::{Handle, RuntimeFlavor};

use super::input::Input;
use super::linger::Linger;
use super::stop_notice;
use crate::http::conn::activity::Activity;
use crate::http::conn::protocols::HttpTls;
use crate::http::{Endpoint, reply};

/// A stream that notes what happens on it.
pub(crate) struct Socket<S> {
    stream: S,
    activity: Arc<Activity>,
    endpoint: Endpoint,
    input: Input,
    /// After the last response, to a client that is still sending.
    linger: Option<Linger>,
    /// The unwritten rest of the response that replaces hyper's.
    replacement: Option<Bytes>,
    /// The unwritten rest of the [`stop_notice`], once that is due.
    notice: Option<&'static [u8]>,
    /// Whether it may [defer writes](Socket::defer_write). In a pool of threads that would wake another thread.
    may_defer: bool,
}

impl<S> Socket<S> {
    /// Wraps `stream`. Must be called on a tokio runtime.
    pub(crate) fn new(stream: S, activity: Arc<Activity>, endpoint: Endpoint) -> Self {
        Self {
            stream,
            activity,
            endpoint,
            input: Input::new(),
            linger: None,
            replacement: None,
            notice: None,
            may_defer: Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread,
        }
    }

    /// Returns whether the client began with the preface of HTTP/2.
    pub(crate) fn has_http2_preface(&self) -> bool {
        self.input.has_http2_preface()
    }

    /// Returns whether the request that has begun looks like a v2 watch.
    pub(crate) fn expects_watch(&self) -> bool {
        self.input.expects_watch()
    }

    /// Returns the stream, and the bytes that were read from it and not used.
    pub(crate) fn into_parts(self) -> (S, Bytes) {
        (self.stream, self.input.into_waiting())
    }

    /// Lets the other tasks of this thread that are ready run before a response is written. Returns whether the write is
    /// deferred; until it is repeated, the connection counts as blocked.
    ///
    /// So a thread first makes all responses of a turn, and then sends them in a row. The code of each step stays in the cache
    /// of the processor, and a client with many connections is woken less often.
    fn defer_write(&self, context: &Context<'_>) -> bool {
        let defers = self.may_defer && !self.activity.is_blocked() && !self.activity.is_watch();
        if defers {
            self.activity.note_write(true);
            context.waker().wake_by_ref();
        }
        defers
    }
}

impl<S: 'static> Socket<S> {
    /// Lets the runtime of this thread watch the stream, after the connection came here from another one.
    pub(crate) fn reregister(&mut self) {
        let stream: &mut dyn Any = &mut self.stream;
        let stream = match stream.downcast_mut::<HttpTls<TcpStream>>() {
            Some(tls) => Some(tls.get_mut().get_mut().0),
            None => stream.downcast_mut::<TcpStream>(),
        };
        // Without another file, the thread before continues to watch it.
        if let Some(stream) = stream
            && let Ok(copy) = stream.as_fd().try_clone_to_owned()
            && let Ok(copy) = TcpStream::from_std(copy.into())
        {
            *stream = copy;
        }
    }
}

impl<S: AsyncWrite + Unpin> Socket<S> {
    /// Writes the replacement of `bytes`, if they are replaced: `Ready` with the length of `bytes` once all of the
    /// replacement is written.
    ///
    /// hyper responds to a malformed request itself, without a body. That response is the last one on its connection.
    fn write_replacement(
        &mut self,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Option<Poll<io::Result<usize>>> {
        if self.replacement.is_none() && self.activity.has_no_request() {
            self.replacement =
                reply::malformed(bytes, self.endpoint.cluster(), || self.endpoint.index());
        }
        let replacement = self.replacement.as_mut()?;
        while !replacement.is_empty() {
            match Pin::new(&mut self.stream).poll_write(context, replacement) {
                Poll::Ready(Ok(written)) => replacement.advance(written.min(replacement.len())),
                Poll::Ready(Err(error)) => return Some(Poll::Ready(Err(error))),
                Poll::Pending => {
                    self.activity.note_write(true);
                    return Some(Poll::Pending);
                }
            }
        }
        self.activity.note_write(false);
        self.replacement = None;
        Some(Poll::Ready(Ok(bytes.len())))
    }
}

impl<S: AsyncRead + Unpin> Socket<S> {
    /// Waits until the next request begins, or the client closed the connection.
    ///
    /// # Errors
    ///
    /// The errors of the stream.
    pub(crate) async fn wait_for_request(&mut self) -> io::Result<()> {
        poll_fn(|context| self.input.poll_begin(&mut self.stream, context)).await
    }

    /// Detects that the client of a watch closed the connection: hyper does not read while it sends a response.
    ///
    /// # Errors
    ///
    /// The errors of [`Input::receive_early`].
    pub(crate) fn check_watch(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        // Until the end of the body of a v3 stream, hyper does read.
        if self.activity.is_watch() && self.activity.has_body() {
            self.input.receive_early(&mut self.stream, context)?;
        }
        Ok(())
    }

    /// Notes a write, and whether it would block.
    fn note_write(&mut self, context: &mut Context<'_>, is_blocked: bool) -> io::Result<()> {
        self.activity.note_write(is_blocked);
        if is_blocked {
            self.check_watch(context)
        } else {
            Ok(())
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self {
            stream,
            activity,
            input,
            ..
        } = &mut *self;
        input.poll_read(stream, activity, context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(written) = self.write_replacement(context, bytes) {
            return written;
        }
        if self.defer_write(context) {
            return Poll::Pending;
        }
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.note_write(context, polled.is_pending())?;
        polled
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(first) = slices.iter().find(|slice| !slice.is_empty())
            && let Some(written) = self.write_replacement(context, first)
        {
            return written;
        }
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.note_write(context, polled.is_pending())?;
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A TLS stream takes what it cannot send yet.
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.note_write(context, flushed.is_pending())?;
        ready!(flushed)?;
        Poll::Ready(self.check_watch(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self {
            stream,
            activity,
            input,
            linger,
            endpoint,
            notice,
            ..
        } = &mut *self;
        activity.note_close();
        if activity.take_stop_notice() && *endpoint.policy().stop.borrow() {
            *notice = Some(stop_notice::RESPONSE);
        }
        while let Some(rest @ [_, ..]) = *notice {
            match ready!(Pin::new(&mut *stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => *notice = Some(rest.get(written..).unwrap_or_default()),
            }
        }
        if linger.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(context))?;
            // The request that the notice is for may still be on its way.
            if notice.is_none() && !input.has_unread(activity) {
                return Poll::Ready(Ok(()));
            }
        }
        let linger = linger.get_or_insert_with(Linger::new);
        linger.poll(stream, context).map(Ok)
    }
}
