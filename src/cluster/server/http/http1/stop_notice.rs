//! The last response of a stopping server on a connection of a proxy.
//!
//! The proxy may send a request just as the server closes the connection. From the end of the connection alone it cannot tell
//! whether that request was carried out. The notice follows the responses to all requests that were, so a request that gets it
//! as its response may be sent elsewhere.

use hyper::header::{HeaderName, HeaderValue};

/// The header with which a request asks for the notice on its connection, and which marks the notice.
pub(crate) const STOP_NOTICE: (HeaderName, HeaderValue) = (
    HeaderName::from_static("x-oxetcd-stop-notice"),
    HeaderValue::from_static("true"),
);

/// The notice.
pub(super) const RESPONSE: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nX-Oxetcd-Stop-Notice: true\r\n\
    Connection: close\r\nContent-Length: 0\r\n\r\n";
