//! The write timeout of HTTP/2: a call is reset if its client takes no piece of its response for that time.
//!
//! hyper does not poll a body while flow control blocks it. So the body passes its timer out to the future of its call, and
//! dropping that future resets the stream.

use std::future::pending;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::debug;

use crate::grpc::{Messages, hold};

/// The length of a piece. A watch has no timeout while its responses fit into one.
pub(in crate::http) const PIECE_BYTES: usize = 64 << 10;

/// The longest single response without a timeout, which would slow down short calls.
pub(in crate::http) const UNTIMED_BYTES_MAX: usize = 16 << 10;

/// A future that completes if a piece is not sent in time.
type Timer = BoxFuture<'static, ()>;

/// The place where the call that a connection is polling leaves its new timer.
#[derive(Clone, Default)]
pub(in crate::http) struct Stalls(Arc<Mutex<Option<Timer>>>);

/// The future of a call, which ends early if its response stalls.
pub(in crate::http) struct TimedCall {
    call: BoxFuture<'static, ()>,
    timer: Option<Timer>,
    stalls: Stalls,
}

impl Stalls {
    /// Wraps the future of a call.
    pub(in crate::http) fn time(&self, call: BoxFuture<'static, ()>) -> TimedCall {
        TimedCall {
            call,
            timer: None,
            stalls: self.clone(),
        }
    }

    /// Passes responses on in pieces, each after the last one was sent, which may take `limit` (zero: any time). The pieces are
    /// copies: h2 may keep one after a reset, and that must not keep the response in memory. Responses of up to `untimed_bytes`
    /// pass as they are.
    pub(in crate::http) fn pace(
        &self,
        responses: Messages<Bytes>,
        untimed_bytes: usize,
        limit: Duration,
    ) -> Messages<Bytes> {
        let stalls = self.clone();
        let pieces = responses.flat_map(move |response| match response {
            Ok(long) if long.len() > untimed_bytes => stalls.split(long, limit).left_stream(),
            other => stream::iter([other]).right_stream(),
        });
        pieces.boxed()
    }

    fn split(&self, response: Bytes, limit: Duration) -> Messages<Bytes> {
        let start = (self.clone(), response, 0, None::<oneshot::Receiver<()>>);
        let pieces = stream::unfold(start, move |(stalls, response, offset, last)| async move {
            if let Some(last) = last {
                // Its sender is dropped with the piece.
                let _ = last.await;
            }
            let piece = response[offset..].chunks(PIECE_BYTES).next()?.to_vec();
            let ((for_body, sent), (for_timer, timed)) =
                (oneshot::channel(), oneshot::channel::<()>());
            let timer = async move {
                if limit.is_zero() || timeout(limit, timed).await.is_ok() {
                    pending::<()>().await;
                }
            };
            stalls.replace(Some(timer.boxed()));
            let offset = offset + piece.len();
            let piece = hold(piece, (for_body, for_timer));
            Some((Ok(piece), (stalls, response, offset, Some(sent))))
        });
        pieces.boxed()
    }

    fn replace(&self, timer: Option<Timer>) -> Option<Timer> {
        let mut place = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut place, timer)
    }
}

impl Future for TimedCall {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let polled = self.call.poll_unpin(context);
        if let Some(timer) = self.stalls.replace(None) {
            self.timer = Some(timer);
        }
        if (self.timer.as_mut()).is_some_and(|timer| timer.poll_unpin(context).is_ready()) {
            debug!("HTTP/2 stream reset: its client does not read (-http-write-timeout)");
            return Poll::Ready(());
        }
        polled
    }
}
