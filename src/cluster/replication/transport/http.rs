//! A single HTTP request for an endpoint of a peer port.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{HeaderMap, Request, StatusCode};
use tokio::time::timeout;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::http::{Connection, root_cause};
use oxetcd_system::net::tls::Connector;
use oxetcd_system::net::{ConnectOptions, ProxyRule};

use super::timeouts::scaled;

/// The largest body of a response in bytes; a longer one is a [`Failure::Answer`].
pub const ANSWER_BYTES_MAX: usize = 1 << 20;

/// The timeout for connecting, including the lookup of the host name.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn connect_options() -> ConnectOptions {
    ConnectOptions {
        timeout: scaled(CONNECT_TIMEOUT),
        keepalive: None,
    }
}

/// The reason why a request has no valid response.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The address could not be reached, or the response did not come in time.
    #[error("{0}")]
    Unreachable(io::Error),
    /// The response is not HTTP, is too long, or is truncated.
    #[error("{0}")]
    Answer(String),
}

/// A complete response.
#[derive(Debug)]
pub struct Answer {
    /// Its status.
    pub status: StatusCode,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body, at most [`ANSWER_BYTES_MAX`].
    pub body: Bytes,
}

/// Sends one request on a new connection and reads the response, with a timeout for both together. The timeout grows
/// with an election timeout above one second.
///
/// The `Host` header is set from `to`, which also determines whether TLS is used; the request's URI is a path.
///
/// # Errors
///
/// - [`Failure::Unreachable`]: the address could not be reached, or the timeout passed.
/// - [`Failure::Answer`]: the response is not valid HTTP, or longer than [`ANSWER_BYTES_MAX`].
///
/// A response with an error status is not an error here.
pub async fn request(
    tls: &Connector,
    to: &Address,
    request: Request<Full<Bytes>>,
    time_limit: Duration,
) -> Result<Answer, Failure> {
    let exchange = async {
        let connection = Connection::open(to, tls, &ProxyRule::Direct, connect_options()).await;
        let mut connection = connection.map_err(|error| Failure::Unreachable(error.into()))?;
        let response = connection
            .send(request)
            .await
            // In TLS 1.3 the verdict on the client's certificate follows the handshake.
            .inspect_err(|failed| tls.failures.record(to, &failed.error))
            .map_err(|failed| to_failure(&failed.error))?;
        let (head, body) = response.into_parts();
        let body = read_body(body, ANSWER_BYTES_MAX).await?;
        Ok(Answer {
            status: head.status,
            headers: head.headers,
            body,
        })
    };
    timeout(scaled(time_limit), exchange)
        .await
        .unwrap_or_else(|_| {
            Err(Failure::Unreachable(super::timed_out(
                "waiting for the answer",
            )))
        })
}

/// Reads a body of at most `bytes_max` bytes.
///
/// # Errors
///
/// - [`Failure::Unreachable`]: the connection was closed.
/// - [`Failure::Answer`]: the body is longer, or not valid HTTP.
async fn read_body(mut body: Incoming, bytes_max: usize) -> Result<Bytes, Failure> {
    let mut read = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| to_failure(&error))?;
        if let Ok(part) = frame.into_data() {
            if read.len() + part.len() > bytes_max {
                let what = format!("the answer is longer than {bytes_max} bytes");
                return Err(Failure::Answer(what));
            }
            read.extend_from_slice(&part);
        }
    }
    Ok(read.freeze())
}

/// Classifies an error: a closed connection is [`Failure::Unreachable`], anything else is invalid HTTP.
fn to_failure(error: &hyper::Error) -> Failure {
    if let Some(error) = root_cause(error).downcast_ref::<io::Error>() {
        return Failure::Unreachable(io::Error::new(error.kind(), error.to_string()));
    }
    if error.is_incomplete_message() || error.is_canceled() || error.is_closed() {
        let kind = io::ErrorKind::ConnectionAborted;
        return Failure::Unreachable(io::Error::new(kind, "the connection was closed"));
    }
    Failure::Answer(format!("not a valid HTTP answer: {error}"))
}
