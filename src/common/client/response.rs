//! A response as HTTP delivers it.

use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::header::LOCATION;
use hyper::{HeaderMap, Method, StatusCode};

use super::error::{Cause, Failure};

/// The longest body that is read, in bytes; a longer one is a failure.
pub(super) const BODY_BYTES_MAX: usize = 256 << 20;

/// A whole response.
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Response {
    /// Returns the `Location` to which the request is to be sent again. The method never changes: a write that became
    /// a GET would seem to succeed.
    pub(super) fn redirect(&self, method: &Method) -> Option<&str> {
        let status = self.status.as_u16();
        let is_redirect =
            matches!(status, 301 | 302 | 307 | 308) || status == 303 && method == Method::GET;
        let location = self.headers.get(LOCATION).filter(|_| is_redirect)?;
        str::from_utf8(location.as_bytes()).ok()
    }

    /// Returns the id of the sender's cluster.
    pub(super) fn cluster_id(&self) -> Option<&str> {
        self.headers.get("x-etcd-cluster-id")?.to_str().ok()
    }

    /// Read a response to its end, with a body of at most `bytes_max`.
    ///
    /// # Errors
    ///
    /// [`Cause::Interrupted`] if the body is incomplete; [`Cause::TooLong`].
    pub(super) async fn read(
        response: hyper::Response<Incoming>,
        bytes_max: usize,
    ) -> Result<Self, Failure> {
        let (parts, body) = response.into_parts();
        match Limited::new(body, bytes_max).collect().await {
            Ok(body) => Ok(Self {
                status: parts.status,
                headers: parts.headers,
                body: body.to_bytes(),
            }),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(Failure::sent(Cause::TooLong(bytes_max)))
            }
            Err(error) => Err(Failure {
                index: read_number(&parts.headers, "x-etcd-index"),
                ..Failure::sent(Cause::Interrupted(error.to_string()))
            }),
        }
    }
}

/// The number in a header.
pub(super) fn read_number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
