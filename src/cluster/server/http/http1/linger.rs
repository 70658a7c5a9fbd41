//! The end of a connection whose client is still sending.
//!
//! If it were closed at once, the system would tell the client so by a reset, which discards the response that the client
//! has not read yet. So the response is followed by the end of our side, and what the client sends is discarded for a
//! while.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Maximum time in all.
const TIME_MAX: Duration = Duration::from_secs(30);

/// Maximum time in which nothing arrives.
const QUIET_MAX: Duration = Duration::from_secs(5);

/// Bytes discarded before other tasks run.
const READS_MAX: usize = 16;

/// Discards what a client sends.
pub(crate) struct Linger {
    end: Instant,
    timeout: Pin<Box<Sleep>>,
}

impl Linger {
    /// Starts to linger.
    pub(crate) fn new() -> Self {
        Self {
            end: Instant::now() + TIME_MAX,
            timeout: Box::pin(sleep(QUIET_MAX)),
        }
    }

    /// Is ready when the client has closed its side, or the time is over.
    pub(crate) fn poll<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        let mut bytes = [0; 8 << 10];
        let mut reads = 0;
        while reads < READS_MAX {
            let mut buffer = ReadBuf::new(&mut bytes);
            match Pin::new(&mut *stream).poll_read(context, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => reads += 1,
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => break,
            }
        }
        if reads > 0 {
            let quiet = Instant::now() + QUIET_MAX;
            self.timeout.as_mut().reset(quiet.min(self.end));
        }
        if reads == READS_MAX {
            context.waker().wake_by_ref();
        }
        self.timeout.as_mut().poll(context)
    }
}
