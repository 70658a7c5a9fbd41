//! Responses: status numbers, headers and JSON. Only this folder and `v3/statuses` name status numbers.
//!
//! This file has the responses that are no errors of the API. Those have two forms, `errors` and `messages`.

mod causes;
mod errors;
mod malformed;
mod messages;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION, RETRY_AFTER};
use hyper::{Response, StatusCode};
use serde::Serialize;

use oxetcd_base::cluster::ClusterId;
use oxetcd_store::{FoundNode, Outcome};

use super::http1::body::Body;
use super::v2::json::encode_line;
use super::v2::nodes;
use crate::service::{Clock, Position};
pub(super) use errors::{
    busy_passwords, denied, exceeded, leaderless, not_forwarded, read_only, refused,
    refused_change, rejected, service_error, unknown_coding, unmade,
};
pub(super) use malformed::{BadHead, bad_head, malformed};
pub(super) use messages::{
    bad_gateway, busy_passwords_message, denied_message, dropped_secret, forbidden_message,
    invalid_message, is_host_refusal, refused_access, refused_history, refused_host,
    refused_member, refused_member_change, refused_message, refused_record, v2_disabled,
};

/// A response.
pub(crate) type Reply = Response<Body>;

const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
const ETCD_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// The `Server` header of every response.
pub(super) const SERVER_NAME: HeaderValue =
    HeaderValue::from_static(concat!("oxetcd/", env!("CARGO_PKG_VERSION")));

pub(crate) const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Returns the response to a read.
pub(super) fn listing(
    found: FoundNode,
    recursive: bool,
    form: nodes::ValueForm,
    position: Position,
    clock: Clock,
) -> Reply {
    indexed(
        StatusCode::OK,
        position,
        nodes::listing(found, recursive, form, clock),
    )
}

/// Returns the response to a write.
pub(super) fn written(
    outcome: &Outcome,
    form: nodes::WriteForm,
    position: Position,
    clock: &Clock,
) -> Reply {
    let (created, document) = match outcome {
        Outcome::Event(event) => (event.created(), nodes::written(event, form, clock)),
        Outcome::Transaction(result) => (false, nodes::transaction(result, form.values, clock)),
    };
    let status = if created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    indexed(status, position, document.into_body(false))
}

/// Returns the response to a watch, with `events` as its body.
pub(super) fn watching(position: Position, events: Body) -> Reply {
    unbuffered(indexed(StatusCode::OK, position, events))
}

/// Reports that a watch has no event up to this position.
pub(super) fn no_event(position: Position) -> Reply {
    indexed(StatusCode::NO_CONTENT, position, Body::whole(Bytes::new()))
}

/// Marks a stream of events: by default nginx holds the head and the events back until its buffer is full.
pub(super) fn unbuffered(mut reply: Reply) -> Reply {
    reply
        .headers_mut()
        .insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    reply
}

pub(crate) fn ask_to_retry(reply: &mut Reply) {
    let seconds = HeaderValue::from_static("1");
    reply.headers_mut().insert(RETRY_AFTER, seconds);
}

/// Returns success without content.
pub(super) fn done() -> Reply {
    without_body(StatusCode::NO_CONTENT)
}

/// Reports that the browser has the current content.
pub(super) fn not_modified() -> Reply {
    without_body(StatusCode::NOT_MODIFIED)
}

/// Returns 403, without content.
pub(super) fn forbidden() -> Reply {
    without_body(StatusCode::FORBIDDEN)
}

/// Sets the status of a response to 201 if the request has created something.
pub(super) fn mark_created(mut reply: Reply, is_created: bool) -> Reply {
    if is_created {
        *reply.status_mut() = StatusCode::CREATED;
    }
    reply
}

/// Returns the id of a cluster as a header's value.
pub(super) fn cluster_id(cluster: ClusterId) -> Option<HeaderValue> {
    HeaderValue::try_from(cluster.to_short()).ok()
}

/// Adds the header with the id of the cluster, in which clients notice that a cluster was replaced.
pub(super) fn name_cluster(reply: &mut Reply, id: HeaderValue) {
    reply.headers_mut().insert(CLUSTER_ID, id);
}

/// Returns a response of plain text.
pub(crate) fn text(text: impl Into<Bytes>) -> Reply {
    plain(StatusCode::OK, text)
}

/// Returns a response of JSON.
pub(super) fn json(text: impl Into<Bytes>) -> Reply {
    whole(StatusCode::OK, JSON, text)
}

/// Returns `value` as JSON with a line end.
pub(super) fn json_line(value: &impl Serialize) -> Reply {
    json(encode_line(value))
}

/// Returns the response of `/health`.
pub(super) fn health(healthy: bool, text: impl Into<Bytes>) -> Reply {
    let status = if healthy {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    whole(status, JSON, text)
}

/// Returns the result of health checks, as text.
pub(super) fn checked(passed: bool, text: String) -> Reply {
    let status = if passed {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    plain(status, text)
}

/// Returns the response of `/metrics`.
pub(super) fn metrics(text: String, content_type: &'static str) -> Reply {
    whole(StatusCode::OK, HeaderValue::from_static(content_type), text)
}

/// Passes on the response of another member.
pub(super) fn relayed(response: oxetcd_replication::transport::http::Answer) -> Reply {
    let content_type = response.headers.get(CONTENT_TYPE).cloned();
    whole(response.status, content_type.unwrap_or(TEXT), response.body)
}

/// Returns a backup, with its pieces as the body.
pub(super) fn backup(position: Position, pieces: Body) -> Reply {
    let mut reply = indexed(StatusCode::OK, position, pieces);
    let content_type = HeaderValue::from_static("application/octet-stream");
    reply.headers_mut().insert(CONTENT_TYPE, content_type);
    reply
}

/// Returns success with an empty body; the response to OPTIONS.
pub(super) fn empty() -> Reply {
    Response::new(Body::whole(Bytes::new()))
}

/// Reports that there is no such endpoint.
pub(super) fn not_found() -> Reply {
    plain(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// Reports that the host of a request is not in etcd's `host-whitelist`.
pub(super) fn misdirected() -> Reply {
    plain(
        StatusCode::MISDIRECTED_REQUEST,
        "421 the host of this request is not in host-whitelist\n",
    )
}

/// Reports that the endpoint does not support this method; `allow` are those it supports.
pub(super) fn not_allowed(allow: &'static str) -> Reply {
    let mut reply = plain(StatusCode::METHOD_NOT_ALLOWED, "405 method not allowed\n");
    reply
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static(allow));
    reply
}

/// Redirects the request, with the same method; none if `url` is not valid in a header.
pub(super) fn redirect(url: &str) -> Option<Reply> {
    let location = HeaderValue::from_bytes(url.as_bytes()).ok()?;
    let mut reply = without_body(StatusCode::TEMPORARY_REDIRECT);
    reply.headers_mut().insert(LOCATION, location);
    Some(reply)
}

fn indexed(status: StatusCode, position: Position, body: Body) -> Reply {
    let mut reply = Response::new(body);
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.reserve(5);
    headers.insert(CONTENT_TYPE, JSON);
    headers.insert(ETCD_INDEX, position.index.into());
    headers.insert(RAFT_INDEX, position.raft_index.into());
    headers.insert(RAFT_TERM, position.raft_term.into());
    reply
}

fn without_body(status: StatusCode) -> Reply {
    let mut reply = empty();
    *reply.status_mut() = status;
    reply
}

pub(crate) fn plain(status: StatusCode, text: impl Into<Bytes>) -> Reply {
    whole(status, TEXT, text)
}

pub(crate) fn whole(
    status: StatusCode,
    content_type: HeaderValue,
    text: impl Into<Bytes>,
) -> Reply {
    let mut reply = Response::new(Body::whole(text));
    *reply.status_mut() = status;
    reply.headers_mut().insert(CONTENT_TYPE, content_type);
    reply
}
