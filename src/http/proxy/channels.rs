//! The connections of HTTP/2 from a proxy to members.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::Request;
use hyper::body::Frame;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};

use crate::cluster::Address;
use crate::grpc::Messages;
use crate::net::Stream;

/// The open calls on one connection to a member; with more, another connection is opened.
const CALLS_MAX: usize = 1000;

/// The bytes that a member may send to one call before its client reads them.
const STREAM_WINDOW: u32 = 256 << 10;

/// The window of a connection, which is large enough for all calls: a slow client must not stall the others.
const CONNECTION_WINDOW: u32 = 1 << 30;

/// The open connections.
#[derive(Default)]
pub(super) struct Channels(Mutex<Vec<Arc<Channel>>>);

/// A connection. Each of its calls holds a reference.
pub(super) struct Channel {
    pub(super) member: Address,
    pub(super) sender: SendRequest<StreamBody<Messages<Frame<Bytes>>>>,
}

impl Channels {
    /// Returns a connection to `member` that has capacity for a call.
    pub(super) fn find(&self, member: &Address) -> Option<Arc<Channel>> {
        let mut channels = self.lock();
        channels.retain(|channel| !channel.sender.is_closed());
        let has_capacity = |channel: &&Arc<Channel>| {
            channel.member == *member && Arc::strong_count(channel) <= CALLS_MAX
        };
        channels.iter().find(has_capacity).cloned()
    }

    /// Starts HTTP/2 on a stream to `member`. The connection ends if pings go unanswered for some multiples of `time_limit`.
    pub(super) async fn add(
        &self,
        member: &Address,
        stream: Stream,
        time_limit: Duration,
    ) -> io::Result<Arc<Channel>> {
        let (mut sender, driver) = Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(time_limit * 2)
            .keep_alive_timeout(time_limit * 4)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(io::Error::other)?;
        tokio::spawn(driver);
        // The handshake waits for nothing. A member that stops before it has responded closes the connection without a GOAWAY.
        let probe = Request::get(format!("{}/version", member.url()));
        let probe = probe.body(StreamBody::new(stream::empty().boxed()));
        let response = sender.send_request(probe.map_err(io::Error::other)?);
        (tokio::time::timeout(time_limit, response).await?).map_err(io::Error::other)?;
        // Concurrent calls have opened connections too: the first one stays.
        Ok(self.find(member).unwrap_or_else(|| {
            let channel = Arc::new(Channel {
                member: member.clone(),
                sender,
            });
            self.lock().push(channel.clone());
            channel
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Channel>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
