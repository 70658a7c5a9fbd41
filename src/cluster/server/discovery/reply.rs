//! Responses: status numbers and headers. The only file of this service that names status numbers.

use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{ALLOW, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, RETRY_AFTER};

use oxetcd_client::Answer;

use super::quota::Exceeded;
use crate::http::reply::{JSON, ask_to_retry, plain, whole};
pub(super) use crate::http::reply::{Reply, text};

const HTML: HeaderValue = HeaderValue::from_static("text/html; charset=utf-8");

/// The welcome page neither runs scripts nor loads anything.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'",
);

/// Returns a response of HTML.
pub(super) fn html(text: impl Into<Bytes>) -> Reply {
    let mut reply = whole(StatusCode::OK, HTML, text);
    let headers = reply.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, POLICY);
    reply
}

/// The request is not valid.
pub(super) fn bad_request(why: impl Into<Bytes>) -> Reply {
    plain(StatusCode::BAD_REQUEST, why)
}

/// The client, or the token, has reached a limit.
pub(super) fn refused(exceeded: &Exceeded) -> Reply {
    let status = match exceeded {
        Exceeded::Tokens { .. } => StatusCode::TOO_MANY_REQUESTS,
        Exceeded::Bytes(_) => StatusCode::PAYLOAD_TOO_LARGE,
        Exceeded::Keys(_) | Exceeded::Hidden => StatusCode::FORBIDDEN,
    };
    let mut reply = plain(status, format!("{exceeded}\n"));
    if let Exceeded::Tokens { retry_after, .. } = exceeded {
        let seconds = HeaderValue::from(retry_after.as_secs());
        reply.headers_mut().insert(RETRY_AFTER, seconds);
    }
    reply
}

/// Reports that there is no such endpoint.
pub(super) fn not_found() -> Reply {
    plain(StatusCode::NOT_FOUND, "there is no such page\n")
}

/// There is no such key, as the keys API responds.
pub(super) fn key_not_found(key: &str) -> Reply {
    let json = format!(
        "{{\"errorCode\":100,\"message\":\"Key not found\",\"cause\":\"{key}\",\"index\":0}}\n"
    );
    whole(StatusCode::NOT_FOUND, JSON, json)
}

/// Reports that the endpoint does not support this method; `allow` are those it supports.
pub(super) fn not_allowed(allow: &'static str) -> Reply {
    let mut reply = plain(
        StatusCode::METHOD_NOT_ALLOWED,
        format!("allowed: {allow}\n"),
    );
    let allow = HeaderValue::from_static(allow);
    reply.headers_mut().insert(ALLOW, allow);
    reply
}

/// The tokens cannot be read or written at present.
pub(super) fn unavailable(why: impl Into<Bytes>) -> Reply {
    let mut reply = plain(StatusCode::SERVICE_UNAVAILABLE, why);
    ask_to_retry(&mut reply);
    reply
}

/// The response of a cluster, forwarded.
pub(super) fn forwarded(answer: Answer) -> Reply {
    let status = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let mut reply = whole(status, JSON, answer.body);
    let headers = reply.headers_mut();
    for (name, number) in [
        ("x-etcd-index", answer.index),
        ("x-raft-index", answer.raft_index),
        ("x-raft-term", answer.raft_term),
    ] {
        if let Some(number) = number {
            headers.insert(HeaderName::from_static(name), HeaderValue::from(number));
        }
    }
    reply
}
