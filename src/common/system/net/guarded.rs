//! A stream that ends when something else happens, such as the removal of the CA that its peer was verified with.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::explain::io_error;

/// Completes when the stream must end.
type End = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A stream that fails with [`io::ErrorKind::ConnectionAborted`] once its end has come.
pub struct Guarded<S> {
    stream: S,
    /// None for a stream that nothing ends, and once it has ended.
    end: Option<End>,
    has_ended: bool,
}

impl<S> Guarded<S> {
    pub(super) fn new(stream: S, end: Option<End>) -> Self {
        Self {
            stream,
            end,
            has_ended: false,
        }
    }

    /// The stream itself.
    pub(super) fn get_ref(&self) -> &S {
        &self.stream
    }

    /// Returns the stream itself.
    pub fn get_mut(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Fails if the end has come; otherwise the task is woken when it does.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if let Some(end) = &mut self.end
            && end.as_mut().poll(context).is_ready()
        {
            self.end = None;
            self.has_ended = true;
        }
        if self.has_ended {
            let why = "the certificate is no longer trusted";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, why));
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.stream)
            .poll_read(context, buffer)
            .map_err(io_error)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.stream)
            .poll_write(context, bytes)
            .map_err(io_error)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.stream)
            .poll_write_vectored(context, slices)
            .map_err(io_error)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream)
            .poll_flush(context)
            .map_err(io_error)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream)
            .poll_shutdown(context)
            .map_err(io_error)
    }
}
