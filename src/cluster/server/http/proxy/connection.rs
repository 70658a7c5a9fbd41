//! The way of one plain request to a member: the shared connection, or one of its own.

use std::borrow::Borrow;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::time::sleep;

use oxetcd_system::net::http;

use super::channels::Channel;
use super::messages::{SendError, make_get, read_short};
use crate::http::http1::stop_notice::STOP_NOTICE;

/// The time without a response to a request of the proxy itself after which a shared connection counts as silent.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// A connection to a host.
pub(crate) struct Connection {
    pub(super) transport: Transport,
    pub(super) time_limit: Duration,
}

pub(super) enum Transport {
    Shared(Arc<Channel>),
    Exclusive(Box<Exclusive>),
}

/// A connection of HTTP/1, with the cluster id that the host named on it.
pub(super) struct Exclusive {
    pub(super) http: http::Connection,
    pub(super) cluster: String,
}

impl Borrow<http::Connection> for Exclusive {
    fn borrow(&self) -> &http::Connection {
        &self.http
    }
}

impl Exclusive {
    pub(super) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, SendError> {
        let sent = self.http.send(request).await;
        let response =
            sent.map_err(|failed| SendError::from_http(failed.is_sent, &failed.error))?;

        if response.headers().contains_key(STOP_NOTICE.0) {
            return Err(SendError::Unsent("it is stopping".to_owned()));
        }
        Ok(response)
    }
}

impl Connection {
    /// Returns the cluster id that the host has named.
    pub(crate) fn cluster(&self) -> &str {
        match &self.transport {
            Transport::Shared(channel) => &channel.cluster,
            Transport::Exclusive(connection) => &connection.cluster,
        }
    }

    /// Sends a request once and waits for the head of the response.
    pub(super) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, SendError> {
        match &mut self.transport {
            Transport::Shared(channel) => channel.send_plain(request).await,
            Transport::Exclusive(connection) => connection.send(request).await,
        }
    }

    /// Waits until the shared connection is given up.
    pub(super) fn lost(&self) -> impl Future<Output = ()> + use<> {
        let channel = self.channel();
        async move {
            match channel {
                Some(channel) => channel.lost().await,
                None => pending().await,
            }
        }
    }

    /// Fetches a short response for the proxy itself.
    pub(crate) async fn get(&mut self, path: &'static str) -> io::Result<Response<Bytes>> {
        self.fetch(make_get(path)).await
    }

    /// Sends a request of the proxy itself, and reads its short response.
    pub(crate) async fn fetch(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> io::Result<Response<Bytes>> {
        let time_limit = self.time_limit.max(SILENT_AFTER);
        let channel = self.channel();
        let overdue = async {
            let Some(channel) = channel else {
                return sleep(time_limit).await;
            };
            channel.quiet_for(SILENT_AFTER).await;
            channel.mark_silent();

            let rest = time_limit.saturating_sub(SILENT_AFTER);
            let _ = tokio::time::timeout(rest, channel.lost()).await;
        };
        let fetching = async {
            let response = self.send(request).await;
            read_short(response.map_err(io::Error::other)?).await
        };

        tokio::select! {
            biased;
            response = fetching => response,
            () = overdue => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    fn channel(&self) -> Option<Arc<Channel>> {
        match &self.transport {
            Transport::Shared(channel) => Some(Arc::clone(channel)),
            Transport::Exclusive(_) => None,
        }
    }
}
