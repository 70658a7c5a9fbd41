//! The responses to malformed requests. With HTTP/1 they replace hyper's own.

use bytes::{Bytes, BytesMut};
use hyper::StatusCode;

use oxetcd_base::cluster::ClusterId;
use oxetcd_store::Code;

use super::errors::{error_json, unread};
use super::{Reply, SERVER_NAME};

const LONG_TARGET: &str = "the request line is too long";
const LONG_HEADERS: &str = "the headers are too long or too many";

/// The reason why the head of a request of HTTP/2 is refused.
#[derive(Clone, Copy)]
pub(in crate::http) enum BadHead {
    InvalidTarget,
    LongTarget,
    LongHeaders,
}

/// Returns the refusal of such a head, with the status that HTTP/1 has for it.
pub(in crate::http) fn bad_head(reason: BadHead, index: u64) -> Reply {
    let (status, cause) = match reason {
        BadHead::InvalidTarget => (StatusCode::BAD_REQUEST, "not a valid request target"),
        BadHead::LongTarget => (StatusCode::URI_TOO_LONG, LONG_TARGET),
        BadHead::LongHeaders => (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, LONG_HEADERS),
    };
    unread(status, cause.to_owned(), index)
}

/// Returns the response to send instead of `head`, if `head` is hyper's own response to a malformed request: an error
/// without a body and without the `Server` header that every other response has.
pub(in crate::http) fn malformed(
    head: &[u8],
    cluster: Option<ClusterId>,
    index: impl FnOnce() -> u64,
) -> Option<Bytes> {
    let code = head.strip_prefix(b"HTTP/1.1 ")?.get(..3)?;
    let (line, cause) = match code {
        b"400" => ("400 Bad Request", "not a valid HTTP/1.1 request"),
        b"414" => ("414 URI Too Long", LONG_TARGET),
        b"431" => ("431 Request Header Fields Too Large", LONG_HEADERS),
        _ => return None,
    };
    // Neither JSON nor its framing contains such a line, so no part of a body is mistaken for a head.
    let has = |line: &[u8]| {
        head.windows(line.len())
            .any(|text| text.eq_ignore_ascii_case(line))
    };
    if !has(b"\r\ncontent-length: 0\r\n") || has(b"\r\nserver: ") {
        return None;
    }
    let index = index();
    let error = oxetcd_store::Error {
        code: Code::InvalidForm,
        cause: cause.to_owned(),
        index,
    };
    let body = error_json(&error);
    let mut out = BytesMut::from("HTTP/1.1 ");
    let headers = [
        ("Content-Type", "application/json".to_owned()),
        ("X-Etcd-Index", index.to_string()),
        (
            "Server",
            SERVER_NAME.to_str().unwrap_or_default().to_owned(),
        ),
        ("Connection", "close".to_owned()),
        ("Content-Length", body.len().to_string()),
    ];
    out.extend_from_slice(line.as_bytes());
    let cluster = cluster.map(|id| ("X-Etcd-Cluster-Id", id.to_short()));
    for (name, value) in headers.into_iter().chain(cluster) {
        out.extend_from_slice(format!("\r\n{name}: {value}").as_bytes());
    }
    out.extend_from_slice(b"\r\n\r\n");
    out.extend_from_slice(&body);
    Some(out.freeze())
}
