//! The requests of a proxy itself, and the failures of any request, in both versions of HTTP.

use std::io;

use bytes::Bytes;
use h2::Reason;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::VIA;
use hyper::{Request, Response, Uri};

use oxetcd_replication::transport::http::ANSWER_BYTES_MAX;
use oxetcd_system::net::http::root_cause;

use crate::http::auth::caller::VIA_PROXY;
use crate::http::http1::stop_notice::STOP_NOTICE;

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// The member has not received it, or has declined it because it stops.
    #[error("{0}")]
    Unsent(String),
    /// The member may have carried it out.
    #[error("{0}")]
    Unknown(String),
    /// The server may have carried it out, and its response cannot be parsed.
    #[error("the response is not HTTP (if the port uses TLS, set the -peer-* TLS files)")]
    NotHttp,
}

impl SendError {
    /// Describes a failure of HTTP.
    pub(super) fn from_http(is_sent: bool, error: &hyper::Error) -> Self {
        if error.is_parse() {
            return Self::NotHttp;
        }

        let cause = root_cause(error);
        if !is_sent || cause.downcast_ref().is_some_and(is_declined) {
            Self::Unsent(cause.to_string())
        } else {
            Self::Unknown(cause.to_string())
        }
    }

    pub(super) fn may_be_applied(&self) -> bool {
        !matches!(self, Self::Unsent(_))
    }
}

/// Returns whether the member guarantees that it has not started the request (RFC 9113, section 8.7).
fn is_declined(error: &h2::Error) -> bool {
    let is_stopping = error.is_go_away() && error.reason() == Some(Reason::NO_ERROR);
    let is_refused = error.is_reset() && error.reason() == Some(Reason::REFUSED_STREAM);
    error.is_remote() && (is_stopping || is_refused)
}

/// Returns a request without the rights of this host. It asks for a notice when the member stops.
pub(crate) fn make_get(path: &'static str) -> Request<Full<Bytes>> {
    let mut request = Request::default();
    *request.uri_mut() = Uri::from_static(path);
    request
        .headers_mut()
        .extend([(VIA, VIA_PROXY), STOP_NOTICE]);
    request
}

/// Reads a short response to its end.
pub(super) async fn read_short(response: Response<Incoming>) -> io::Result<Response<Bytes>> {
    let (head, body) = response.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(io::Error::other)?;
    Ok(Response::from_parts(head, body.to_bytes()))
}
