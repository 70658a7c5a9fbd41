//! The HTTP/2 side of [`Transport`]: opens channels, and sends calls on them.

use std::sync::Arc;

use bytes::Bytes;
use h2::client::{Builder, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use hyper::{Method, Request, http};

use oxetcd_base::cluster::Address;
use oxetcd_system::net::explain::NO_COMMON_PROTOCOL;
use oxetcd_system::net::{ConnectError, open_for_http2};

use super::channel::{Channel, Channels, Connection, Started, begin_head, describe};
use super::error::{Error, invalid};
use super::table::Failed;
use crate::answer::read_release;
use crate::connection::Transport;
use crate::error::{Cause, Failure};
use crate::fault::is_proxy_outage;

/// The bytes that a member may send for one call before they are read.
const CALL_WINDOW_BYTES: u32 = 1 << 20;

/// The same for a connection. It is large enough for all calls, so that an unread watch does not stall the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// Retires a channel when it is dropped, unless its call got a response. Callers cancel a call at their own timeouts, and
/// must not get the same silent connection again.
struct Trial<'a> {
    channels: &'a Channels,
    channel: Arc<Channel>,
    has_response: bool,
}

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        if !self.has_response {
            self.channels.retire(&self.channel);
        }
    }
}

impl Transport {
    /// Sends a call with one message, and waits for the head of its response. `is_last` ends the stream of requests.
    pub(super) async fn start_call(
        &self,
        member: &Address,
        head: Request<()>,
        message: Bytes,
        is_last: bool,
    ) -> Result<Started, Failed> {
        loop {
            let mut trial = Trial {
                channels: &self.channels,
                channel: self.channels.find(member),
                has_response: false,
            };
            let cell = &trial.channel.connection;
            let was_open = cell.initialized();
            let opened = cell.get_or_init(|| Box::pin(self.open_channel(member)));
            let connection = opened.await.as_ref().map_err(Failed::clone)?;

            match send(&connection.sender, head.clone(), message.clone(), is_last).await {
                Ok((requests, response)) => {
                    trial.has_response = true;
                    return Ok(Started {
                        channel: Arc::clone(&trial.channel),
                        requests,
                        response,
                    });
                }
                // The server closed the connection while it was idle.
                Err(failure) if was_open && !failure.sent => {}
                Err(failure) => return Err(Failed::Lost(failure)),
            }
        }
    }

    async fn open_channel(&self, member: &Address) -> Result<Connection, Failed> {
        let unsent = |cause| Failed::Lost(Failure::unsent(cause));

        let stream = match open_for_http2(member, &self.find_connector(member), self.options).await
        {
            Ok(stream) => stream,
            Err(ConnectError::Tls(_, text)) if text.ends_with(NO_COMMON_PROTOCOL) => {
                return Err(Failed::Refused(Error::NotServed(member.clone())));
            }
            Err(error) => return Err(unsent(Cause::Connect(error))),
        };
        let (sender, driver) = Builder::new()
            .initial_window_size(CALL_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .enable_push(false)
            // Late events for cancelled watches count as such errors, and must not end the other watches.
            .max_local_error_reset_streams(None)
            .handshake::<_, Bytes>(stream)
            .await
            .map_err(|error| unsent(Cause::Connection(describe(&error))))?;
        let task = tokio::spawn(driver);

        let is_oxetcd = match greet(&sender, member).await {
            Ok(response) if read_release(&response.headers).is_some() => true,
            Ok(response) if is_proxy_outage(response.status.as_u16()) => {
                let reason = response.status.canonical_reason().unwrap_or_default();
                return Err(invalid(member, response.status.as_u16(), reason).into());
            }
            Ok(_) => false,
            Err(error) if error.is_reset() && !is_unprocessed(&error) => false,
            Err(error) => return Err(Box::pin(self.explain_failed_greeting(member, error)).await),
        };
        Ok(Connection {
            sender,
            task,
            is_oxetcd,
        })
    }

    /// Returns why a connection has ended without a response to its greeting.
    async fn explain_failed_greeting(&self, member: &Address, error: h2::Error) -> Failed {
        // The text of an HTTP/1 response, read as a frame, has an absurd length.
        let is_other_protocol = error.reason() == Some(Reason::FRAME_SIZE_ERROR);

        // Ask again over HTTP/1. h2 writes several times before it reads, so it misses the TLS alert that refuses a certificate.
        let cause = match self.probe(member, "/version").await {
            Ok(_) if is_other_protocol => return Failed::Refused(Error::NotServed(member.clone())),
            Err(cause @ Cause::Connection(_)) => cause,
            Ok(_) | Err(_) => Cause::Connection(describe(&error)),
        };
        Failed::Lost(Failure::unsent(cause))
    }
}

/// Sends the first request of a connection, which has no effect. Its response shows that the server takes calls, so that
/// no write is lost to one that does not. It also tells whether the server is oxetcd, which the response to a call does not.
///
/// Every role of oxetcd answers `OPTIONS` by itself. etcd refuses it, or resets its stream.
async fn greet(
    sender: &SendRequest<Bytes>,
    member: &Address,
) -> Result<http::response::Parts, h2::Error> {
    let head = begin_head(Method::OPTIONS, member, "/version").body(());
    let head = head.expect("the head of the call had the same origin");

    let (response, _) = sender.clone().ready().await?.send_request(head, true)?;
    Ok(response.await?.into_parts().0)
}

async fn send(
    sender: &SendRequest<Bytes>,
    head: Request<()>,
    message: Bytes,
    is_last: bool,
) -> Result<(SendStream<Bytes>, hyper::Response<RecvStream>), Failure> {
    let unsent = |error: h2::Error| Failure::unsent(Cause::Connection(describe(&error)));
    let mut sender = sender.clone().ready().await.map_err(unsent)?;
    let (response, mut requests) = sender.send_request(head, false).map_err(unsent)?;

    // If this fails, the response has the reason.
    let _ = requests.send_data(message, is_last);
    match response.await {
        Ok(response) => Ok((requests, response)),
        Err(error) if is_unprocessed(&error) => Err(unsent(error)),
        Err(error) => Err(Failure::sent(Cause::Connection(describe(&error)))),
    }
}

/// Returns whether the server has said that it did not start a call (RFC 9113, section 8.7).
fn is_unprocessed(error: &h2::Error) -> bool {
    let is_closing = error.is_go_away() && error.reason() == Some(Reason::NO_ERROR);
    error.is_remote() && (is_closing || error.reason() == Some(Reason::REFUSED_STREAM))
}
