//! Calls over gRPC. etcd may have no gateway, and its gateway takes no user from a certificate.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper::header::{CONTENT_TYPE, TE};
use hyper_util::rt::{TokioExecutor, TokioIo};

use oxetcd_base::cluster::Address;
use oxetcd_base::proto::MemberListRequest;
use oxetcd_base::util::mutex::lock;
use oxetcd_fleet::history::CLAIM_HEADER;
use oxetcd_system::net::http::SendError;
use oxetcd_system::net::open_duplex;

use super::error::Error;
use super::table::{Call, Failed};
use super::{AUTHENTICATE, WATCH};
use crate::Client;
use crate::connection::{Channels, Transport};
use crate::error::{Cause, Failure};

/// The flow-control window of a connection and of a call, in bytes.
const WINDOW_BYTES: u32 = 4 << 20;

#[doc(hidden)]
impl Client {
    /// Makes the v3 calls over gRPC. With TLS, the connector must offer HTTP/2.
    pub fn with_grpc(mut self) -> Self {
        self.transport.channels = Some(Channels::default());
        self
    }

    /// Calls all members at once, and prefers the first that responds, so that no write is sent to one that hangs.
    ///
    /// # Errors
    ///
    /// [`crate::Error::NoMember`] if none is ready within `limit`.
    pub async fn find_member(&self, limit: Duration) -> Result<(), crate::Error> {
        let (members, call) = (self.members(), MemberListRequest::default());
        let has_choice = members.len() > 1;
        let probes = members.iter().enumerate().map(async |(index, member)| {
            let cause = match self.exchange(member, &call, Some(limit)).await {
                Err(Failed::Lost(failure)) => failure.cause,
                // Such as a learner, or a standby.
                Err(Failed::Refused(error)) if has_choice && error.is_transient() => {
                    Cause::Connection(error.to_string())
                }
                Ok(_) | Err(Failed::Refused(_)) => return Ok(index),
            };
            Err((member.clone(), cause))
        });
        let (mut probes, mut tried) = (FuturesUnordered::from_iter(probes), Vec::new());
        while let Some(probed) = probes.next().await {
            match probed {
                Ok(index) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(());
                }
                Err(failed) => tried.push(failed),
            }
        }
        Err(crate::Error::NoMember(tried))
    }
}

impl Transport {
    /// Sends a call, and returns the head of its response.
    pub(super) async fn send_grpc<C: Call>(
        &self,
        channels: &Channels,
        member: &Address,
        call: &C,
    ) -> Result<hyper::Response<Incoming>, Failure> {
        let request = self.to_grpc(member, C::METHOD, C::PATH, &call.encode_to_vec())?;
        self.send_on_channel(channels, member, request).await
    }

    async fn send_on_channel(
        &self,
        channels: &Channels,
        member: &Address,
        request: hyper::Request<Full<Bytes>>,
    ) -> Result<hyper::Response<Incoming>, Failure> {
        // It is put back after a response, so a connection that hangs is not used again.
        let idle = lock(channels)
            .extract_if(.., |(server, _)| server == member)
            .last();
        let mut sender = match idle {
            Some((_, sender)) if !sender.is_closed() => sender,
            Some(_) | None => self.open_channel(member).await?,
        };
        let response = sender.try_send_request(request).await;
        let response = response.map_err(|mut error| {
            let is_sent = error.take_message().is_none();
            let error = error.into_error();
            self.to_failure(member, &SendError { is_sent, error })
        })?;
        lock(channels).push((member.clone(), sender));
        Ok(response)
    }

    async fn open_channel(&self, member: &Address) -> Result<SendRequest<Full<Bytes>>, Failure> {
        let tls = lock(&self.tls).clone();
        let stream = Box::pin(open_duplex(member, &tls, self.options)).await;
        let stream = stream.map_err(|error| Failure::unsent(Cause::Connect(error)))?;
        let (sender, connection) = Builder::new(TokioExecutor::new())
            .initial_connection_window_size(WINDOW_BYTES)
            .initial_stream_window_size(WINDOW_BYTES)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| Failure::unsent(Cause::Connection(error.to_string())))?;
        tokio::spawn(connection);
        Ok(sender)
    }

    fn to_grpc(
        &self,
        member: &Address,
        method: &str,
        path: &str,
        message: &[u8],
    ) -> Result<hyper::Request<Full<Bytes>>, Failure> {
        self.check_encryption(member)?;

        let origin = if member.is_socket() {
            String::from("http://localhost")
        } else {
            member.without_zone().url()
        };
        let url = format!("{origin}/etcdserverpb.{method}");
        let mut request = hyper::Request::post(&url)
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers");
        if let Some(token) = self.login.token().filter(|_| path != AUTHENTICATE) {
            request = request.header("token", token);
        }
        if let Some(claim) = &self.claim {
            request = request.header(CLAIM_HEADER, claim);
        }
        if path == WATCH {
            request = request.header("hasleader", "true");
        }
        let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
        let body = [&[0][..], &length.to_be_bytes(), message].concat();
        request
            .body(Full::new(body.into()))
            .map_err(|_| Failure::unsent(Cause::Target(url)))
    }
}

/// Returns the outcome of a call, if these headers or trailers have it.
pub(super) fn read_status(headers: &hyper::HeaderMap) -> Option<Result<(), Error>> {
    let status = tonic::Status::from_header_map(headers)?;
    let (code, message) = (status.code(), status.message().to_owned());
    Some(if code == tonic::Code::Ok {
        Ok(())
    } else {
        Err(Error::Status { code, message })
    })
}
