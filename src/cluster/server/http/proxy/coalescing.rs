//! Sends the head and the body of a short HTTP/2 request in one packet.
//!
//! hyper queues a body from another task, and only after the connection has encoded the head. Two packets also make the
//! member send a separate acknowledgment, which together adds a quarter to the traffic of a renewal.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream that lets the other ready tasks run before its first write after a flush. It buffers nothing.
pub(super) struct Coalescing<S> {
    stream: S,
    is_enabled: Arc<AtomicBool>,
    has_yielded: bool,
}

impl<S> Coalescing<S> {
    pub(super) fn new(stream: S, is_enabled: Arc<AtomicBool>) -> Self {
        Self {
            stream,
            is_enabled,
            has_yielded: false,
        }
    }

    fn poll_yield(&mut self, context: &Context<'_>) -> Poll<()> {
        if self.has_yielded || !self.is_enabled.load(Ordering::Relaxed) {
            return Poll::Ready(());
        }

        self.has_yielded = true;
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_yield(context));
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_yield(context));
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_yielded = false;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[test]
    fn only_the_first_write_after_a_flush_yields() {
        let is_enabled = Arc::new(AtomicBool::new(true));
        let mut writer = Coalescing::new(Vec::<u8>::new(), Arc::clone(&is_enabled));
        for _ in 0..2 {
            assert!(writer.write_all(b"a").now_or_never().is_none());
            assert!(writer.write_all(b"ab").now_or_never().is_some());
            assert!(writer.write_all(b"c").now_or_never().is_some());
            assert!(writer.flush().now_or_never().is_some());
        }
        assert_eq!(writer.stream, b"abcabc");

        is_enabled.store(false, Ordering::Relaxed);
        assert!(writer.write_all(b"d").now_or_never().is_some());
    }
}
