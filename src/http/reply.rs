//! Responses: status numbers, headers and JSON. Only this file and `v3/statuses` name status numbers.

use bytes::{Bytes, BytesMut};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderName, HeaderValue, LOCATION, RETRY_AFTER};
use hyper::{Response, StatusCode};

use super::auth::denied::Denied;
use super::http1::body::Body;
use super::v2::json;
use super::v2::nodes;
use super::v2::params::Rejection;
use crate::access;
use crate::cluster::{ClusterId, Refusal, RefusalKind};
use crate::limits::Exceeded;
use crate::membership::api;
use crate::service::{Clock, Position, Refused, ServiceError};
use crate::store::{self, Code, FoundNode, Outcome};

/// A response.
pub(super) type Reply = Response<Body>;

const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
const ETCD_INDEX: HeaderName = HeaderName::from_static("x-etcd-index");
const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
const RAFT_INDEX: HeaderName = HeaderName::from_static("x-raft-index");
const RAFT_TERM: HeaderName = HeaderName::from_static("x-raft-term");

/// The `Server` header of every response.
pub(super) const SERVER_NAME: HeaderValue =
    HeaderValue::from_static(concat!("oxetcd/", env!("CARGO_PKG_VERSION")));

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// The response to a read.
pub(super) fn listing(
    found: FoundNode,
    recursive: bool,
    position: Position,
    clock: Clock,
) -> Reply {
    indexed(
        StatusCode::OK,
        position,
        nodes::listing(found, recursive, clock),
    )
}

/// The response to a write.
pub(super) fn written(outcome: &Outcome, position: Position, clock: &Clock) -> Reply {
    let (created, document) = match outcome {
        Outcome::Event(event) => (event.created(), nodes::event(event, clock)),
        Outcome::Transaction(result) => (false, nodes::transaction(result, clock)),
    };
    let status = if created {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    };
    indexed(status, position, document.into_body(false))
}

/// The response to a watch, with `events` as its body.
pub(super) fn watching(position: Position, events: Body) -> Reply {
    unbuffered(indexed(StatusCode::OK, position, events))
}

/// Marks a stream of events: by default nginx holds the head and the events back until its buffer is full.
pub(super) fn unbuffered(mut reply: Reply) -> Reply {
    reply
        .headers_mut()
        .insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    reply
}

/// The response to a failed client operation.
pub(super) fn service_error(failure: &ServiceError, index: u64) -> Reply {
    match failure {
        ServiceError::Denied => denied(&Denied::Credentials, index),
        ServiceError::Store(failure) => error(failure),
        ServiceError::Duplicate(failure) => failed(StatusCode::CONFLICT, failure),
        ServiceError::Access(refusal) => refused_access(refusal),
        ServiceError::Unavailable(reason) => refused(*reason, index),
    }
}

/// An error of the store.
pub(super) fn error(error: &store::Error) -> Reply {
    let status = match error.code {
        Code::KeyNotFound => StatusCode::NOT_FOUND,
        Code::TestFailed | Code::NodeExists => StatusCode::PRECONDITION_FAILED,
        Code::NotFile | Code::Reserved | Code::DirectoryNotEmpty => StatusCode::FORBIDDEN,
        Code::Unauthorized => StatusCode::UNAUTHORIZED,
        Code::Forbidden => StatusCode::FORBIDDEN,
        Code::NotDirectory
        | Code::RootReadOnly
        | Code::PrevValueRequired
        | Code::TtlNotANumber
        | Code::IndexNotANumber
        | Code::ValueOrTtlRequired
        | Code::InvalidField
        | Code::InvalidForm
        | Code::ValueOnRefresh
        | Code::TtlRequiredOnRefresh
        | Code::EventIndexCleared => StatusCode::BAD_REQUEST,
        Code::Alarm => StatusCode::INSUFFICIENT_STORAGE,
        Code::RaftInternal | Code::LeaderElection | Code::RulesChanged => {
            StatusCode::SERVICE_UNAVAILABLE
        }
    };
    failed(status, error)
}

/// The response to a request that is not valid.
pub(super) fn rejected(rejection: Rejection, index: u64) -> Reply {
    let (code, cause) = match rejection {
        Rejection::Form(why) => (Code::InvalidForm, why),
        Rejection::Flag(name) => (Code::InvalidField, format!("invalid value for \"{name}\"")),
        Rejection::Ttl(operation) => (Code::TtlNotANumber, operation.to_owned()),
        Rejection::Index(operation) => (Code::IndexNotANumber, operation.to_owned()),
        Rejection::PrevValue(operation) => (Code::PrevValueRequired, operation.to_owned()),
        Rejection::ValueOrTtl => (Code::ValueOrTtlRequired, "Update".to_owned()),
        Rejection::RefreshValue => (
            Code::ValueOnRefresh,
            "A value was provided on a refresh".to_owned(),
        ),
        Rejection::RefreshTtl => (Code::TtlRequiredOnRefresh, "No TTL value set".to_owned()),
        Rejection::BodyType => {
            let cause =
                "the content type must be application/x-www-form-urlencoded or multipart/form-data";
            return unread(StatusCode::UNSUPPORTED_MEDIA_TYPE, cause.to_owned(), index);
        }
        Rejection::NotJson => {
            let cause = "the content type must be application/json".to_owned();
            return unread(StatusCode::UNSUPPORTED_MEDIA_TYPE, cause, index);
        }
        Rejection::TooLarge(bytes_max) => {
            let cause = format!("the value is longer than {bytes_max} bytes (-max-value-bytes)");
            return unread(StatusCode::PAYLOAD_TOO_LARGE, cause, index);
        }
        Rejection::Exceeded(limit) => return exceeded(&limit, index),
        Rejection::Slow => {
            let cause = "timeout while reading the body".to_owned();
            return unread(StatusCode::REQUEST_TIMEOUT, cause, index);
        }
    };
    error(&store::Error { code, cause, index })
}

/// The response to a client that uses too much.
pub(super) fn exceeded(exceeded: &Exceeded, index: u64) -> Reply {
    unavailable(&store::Error {
        code: Code::RaftInternal,
        cause: exceeded.to_string(),
        index,
    })
}

/// The response to a body with another transfer coding than `chunked`.
pub(super) fn unknown_coding(index: u64) -> Reply {
    let cause = "the only supported transfer coding is chunked".to_owned();
    unread(StatusCode::NOT_IMPLEMENTED, cause, index)
}

/// The response to a request that the cluster did not carry out.
pub(super) fn refused(refused: Refused, index: u64) -> Reply {
    unavailable(&store::Error {
        code: Code::RaftInternal,
        cause: explain(refused).to_owned(),
        index,
    })
}

/// The same on the endpoints whose errors have the form of 2.x.
pub(super) fn refused_message(refused: Refused) -> Reply {
    message(StatusCode::SERVICE_UNAVAILABLE, explain(refused))
}

fn explain(refused: Refused) -> &'static str {
    match refused {
        Refused::NoLeader => "there is no leader; the request was not carried out",
        Refused::Unanswered => "timeout; a write may still be applied",
        Refused::DiskStalled => {
            "the disk of this member does not respond; a write may still be applied"
        }
        Refused::DiskFull => {
            "NOSPACE: the disk of this member is full; the request was not carried out. Reads and deletes are served"
        }
        Refused::Busy => "too many requests are waiting; the request was not carried out",
        Refused::Stopping => "this member is stopping; a write may still be applied",
    }
}

/// The response of endpoints about the leader when there is none.
pub(super) fn leaderless(index: u64) -> Reply {
    unavailable(&store::Error {
        code: Code::LeaderElection,
        cause: String::new(),
        index,
    })
}

/// The response when this member cannot make the endpoint.
pub(super) fn unmade(index: u64) -> Reply {
    let cause = "internal error of this member; retry the request".to_owned();
    unavailable(&store::Error {
        code: Code::RaftInternal,
        cause,
        index,
    })
}

/// The refusal of a change to the cluster, on an administration endpoint about what is at `key`.
pub(super) fn refused_change(refusal: &Refusal, key: &str, index: u64) -> Reply {
    let (code, cause) = match refusal.kind() {
        RefusalKind::UnknownMember => (Code::KeyNotFound, key.to_owned()),
        RefusalKind::Invalid => (Code::InvalidForm, refusal.to_string()),
        RefusalKind::Full
        | RefusalKind::Conflict
        | RefusalKind::Removed
        | RefusalKind::Unproved
        | RefusalKind::ForeignCluster
        | RefusalKind::NotLeader
        | RefusalKind::Unavailable => (Code::RaftInternal, refusal.to_string()),
    };
    let mut reply = failed(status(refusal), &store::Error { code, cause, index });
    retry_later(&mut reply, refusal);
    reply
}

/// The same on 2.x's endpoints of members, whose errors have another form.
pub(super) fn refused_member(refusal: &Refusal, id: &str) -> Reply {
    let message = match refusal.kind() {
        RefusalKind::UnknownMember => format!("No such member: {id}"),
        RefusalKind::Invalid
        | RefusalKind::Full
        | RefusalKind::Conflict
        | RefusalKind::Removed
        | RefusalKind::Unproved
        | RefusalKind::ForeignCluster
        | RefusalKind::NotLeader
        | RefusalKind::Unavailable => refusal.to_string(),
    };
    self::message(status(refusal), message)
}

/// The refusal of a change of members that 2.x makes. Its clients show the message with this status only.
pub(super) fn refused_member_change(why: &str) -> Reply {
    message(StatusCode::CONFLICT, why)
}

/// The status of a refusal, as the peer port's client reads it.
fn status(refusal: &Refusal) -> StatusCode {
    let number = api::to_status(refusal.kind());
    StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

/// Ask the client to retry, if the refusal may be over soon.
fn retry_later(reply: &mut Reply, refusal: &Refusal) {
    if refusal.kind() == RefusalKind::Unavailable {
        ask_to_retry(reply);
    }
}

fn ask_to_retry(reply: &mut Reply) {
    let seconds = HeaderValue::from_static("1");
    reply.headers_mut().insert(RETRY_AFTER, seconds);
}

/// Success without content.
pub(super) fn done() -> Reply {
    let mut reply = empty();
    *reply.status_mut() = StatusCode::NO_CONTENT;
    reply
}

/// The browser has the current content.
pub(super) fn not_modified() -> Reply {
    let mut reply = empty();
    *reply.status_mut() = StatusCode::NOT_MODIFIED;
    reply
}

/// Forbidden, without content.
pub(super) fn forbidden() -> Reply {
    let mut reply = empty();
    *reply.status_mut() = StatusCode::FORBIDDEN;
    reply
}

/// The refusal of a request because of its caller.
pub(super) fn denied(denied: &Denied, index: u64) -> Reply {
    let (status, code) = denied_status(denied);
    let cause = denied.to_string();
    failed(status, &store::Error { code, cause, index })
}

/// The same on 2.x's endpoints.
pub(super) fn denied_message(denied: &Denied) -> Reply {
    message(denied_status(denied).0, denied)
}

fn denied_status(denied: &Denied) -> (StatusCode, Code) {
    match denied {
        Denied::Credentials => (StatusCode::UNAUTHORIZED, Code::Unauthorized),
        Denied::Remote | Denied::Host(_) | Denied::Origin(_) => {
            (StatusCode::FORBIDDEN, Code::Forbidden)
        }
    }
}

/// The refusal of a change of users and roles.
pub(super) fn refused_access(refusal: &access::Refusal) -> Reply {
    use access::Refusal as R;
    let status = match refusal {
        R::UnknownUser(_) | R::UnknownRole(_) => StatusCode::NOT_FOUND,
        R::UserExists(_)
        | R::RoleExists(_)
        | R::Granted(_)
        | R::NotGranted(_)
        | R::AlreadyEnabled
        | R::AlreadyDisabled
        | R::NoRootUser => StatusCode::CONFLICT,
        R::RootRole | R::RootUser => StatusCode::FORBIDDEN,
        R::Invalid(_)
        | R::NoPassword(_)
        | R::InvalidName(_)
        | R::EmptyPattern
        | R::TooMany
        | R::Unchanged(_) => StatusCode::BAD_REQUEST,
    };
    message(status, refusal)
}

const BUSY_PASSWORDS: &str =
    "too many passwords are being checked; the request was not carried out";

/// Too many passwords are waiting to be checked.
pub(super) fn busy_passwords(index: u64) -> Reply {
    unavailable(&store::Error {
        code: Code::RaftInternal,
        cause: BUSY_PASSWORDS.to_owned(),
        index,
    })
}

/// The same on 2.x's endpoints.
pub(super) fn busy_passwords_message() -> Reply {
    message(StatusCode::SERVICE_UNAVAILABLE, BUSY_PASSWORDS)
}

/// An error in the form of 2.x's endpoints.
fn message(status: StatusCode, text: impl ToString) -> Reply {
    let mut out = BytesMut::from("{\"message\":");
    json::string(&mut out, text.to_string().as_bytes());
    out.extend_from_slice(b"}\n");
    let mut reply = page(status, JSON, out.freeze());
    if status == StatusCode::SERVICE_UNAVAILABLE {
        ask_to_retry(&mut reply);
    }
    reply
}

/// The same response, for something that was created.
pub(super) fn created(mut reply: Reply) -> Reply {
    *reply.status_mut() = StatusCode::CREATED;
    reply
}

/// The id of a cluster as a header's value.
pub(super) fn cluster_id(cluster: ClusterId) -> Option<HeaderValue> {
    HeaderValue::try_from(cluster.to_short()).ok()
}

/// Add the header with the id of the cluster, in which clients notice that a cluster was replaced.
pub(super) fn name_cluster(reply: &mut Reply, id: HeaderValue) {
    reply.headers_mut().insert(CLUSTER_ID, id);
}

/// The response to send instead of `head`, if `head` is hyper's own response to a malformed request: an error
/// without a body and without the `Server` header that every other response has.
pub(super) fn malformed(
    head: &[u8],
    cluster: Option<ClusterId>,
    index: impl FnOnce() -> u64,
) -> Option<Bytes> {
    let code = head.strip_prefix(b"HTTP/1.1 ")?.get(..3)?;
    let (line, cause) = match code {
        b"400" => ("400 Bad Request", "not a valid HTTP/1.1 request"),
        b"414" => ("414 URI Too Long", "the request line is too long"),
        b"431" => (
            "431 Request Header Fields Too Large",
            "the headers are too long or too many",
        ),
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
    let error = store::Error {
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

/// A response of plain text.
pub(super) fn text(text: impl Into<Bytes>) -> Reply {
    plain(StatusCode::OK, text)
}

/// A response of JSON.
pub(super) fn json(text: impl Into<Bytes>) -> Reply {
    page(StatusCode::OK, JSON, text)
}

/// The health endpoint.
pub(super) fn health(healthy: bool, text: impl Into<Bytes>) -> Reply {
    let status = if healthy {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    page(status, JSON, text)
}

/// The result of health checks, as text.
pub(super) fn checked(passed: bool, text: String) -> Reply {
    let status = if passed {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    plain(status, text)
}

/// The endpoint of metrics.
pub(super) fn metrics(text: String, content_type: &'static str) -> Reply {
    page(StatusCode::OK, HeaderValue::from_static(content_type), text)
}

/// Passes on the response of another member.
pub(super) fn relayed(response: crate::transport::http::Answer) -> Reply {
    let content_type = response.headers.get(CONTENT_TYPE).cloned();
    page(response.status, content_type.unwrap_or(TEXT), response.body)
}

/// Reports that another member did not respond.
pub(super) fn bad_gateway(why: String) -> Reply {
    message(StatusCode::BAD_GATEWAY, why)
}

/// A backup, with its pieces as the body.
pub(super) fn backup(position: Position, pieces: Body) -> Reply {
    let mut reply = indexed(StatusCode::OK, position, pieces);
    let content_type = HeaderValue::from_static("application/octet-stream");
    reply.headers_mut().insert(CONTENT_TYPE, content_type);
    reply
}

/// Success with an empty body; the response to OPTIONS.
pub(super) fn empty() -> Reply {
    Response::new(Body::whole(Bytes::new()))
}

/// There is no such endpoint.
pub(super) fn not_found() -> Reply {
    plain(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// The endpoint does not support this method; `allow` are those it supports.
pub(super) fn not_allowed(allow: &'static str) -> Reply {
    let mut reply = plain(StatusCode::METHOD_NOT_ALLOWED, "405 method not allowed\n");
    reply
        .headers_mut()
        .insert(ALLOW, HeaderValue::from_static(allow));
    reply
}

/// Redirect the request, with the same method; none if `url` is not valid in a header.
pub(super) fn redirect(url: &str) -> Option<Reply> {
    let location = HeaderValue::from_str(url).ok()?;
    let mut reply = empty();
    *reply.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    reply.headers_mut().insert(LOCATION, location);
    Some(reply)
}

/// Returns the response of a proxy that has none from a member.
pub(super) fn not_forwarded(cause: String) -> Reply {
    let code = Code::RaftInternal;
    unavailable(&store::Error {
        code,
        cause,
        index: 0,
    })
}

/// Returns the response of a read-only proxy to a write, with the status that etcd 2 uses.
pub(super) fn read_only() -> Reply {
    let error = store::Error {
        code: Code::Forbidden,
        cause: "this proxy is read-only (-proxy readonly); the request was not carried out"
            .to_owned(),
        index: 0,
    };
    failed(StatusCode::NOT_IMPLEMENTED, &error)
}

fn indexed(status: StatusCode, position: Position, body: Body) -> Reply {
    let mut reply = Response::new(body);
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    headers.reserve(5);
    headers.insert(CONTENT_TYPE, JSON);
    headers.insert(ETCD_INDEX, number(position.index));
    headers.insert(RAFT_INDEX, number(position.raft_index));
    headers.insert(RAFT_TERM, number(position.raft_term));
    reply
}

/// A number as the value of a header. `HeaderValue::from` allocates twice.
fn number(number: u64) -> HeaderValue {
    HeaderValue::from_str(itoa::Buffer::new().format(number)).unwrap_or_else(|_| number.into())
}

fn unread(status: StatusCode, cause: String, index: u64) -> Reply {
    failed(
        status,
        &store::Error {
            code: Code::InvalidForm,
            cause,
            index,
        },
    )
}

fn unavailable(failure: &store::Error) -> Reply {
    let mut reply = error(failure);
    ask_to_retry(&mut reply);
    reply
}

fn failed(status: StatusCode, error: &store::Error) -> Reply {
    let mut reply = page(status, JSON, error_json(error));
    reply
        .headers_mut()
        .insert(ETCD_INDEX, HeaderValue::from(error.index));
    reply
}

fn error_json(error: &store::Error) -> Bytes {
    let mut out = BytesMut::with_capacity(128);
    out.extend_from_slice(b"{\"errorCode\":");
    json::integer(&mut out, error.code.number().into());
    out.extend_from_slice(b",\"message\":");
    json::string(&mut out, error.code.message().as_bytes());
    if !error.cause.is_empty() {
        out.extend_from_slice(b",\"cause\":");
        json::string(&mut out, error.cause.as_bytes());
    }
    out.extend_from_slice(b",\"index\":");
    json::integer(&mut out, error.index);
    out.extend_from_slice(b"}\n");
    out.freeze()
}

fn plain(status: StatusCode, text: impl Into<Bytes>) -> Reply {
    page(status, TEXT, text)
}

fn page(status: StatusCode, content_type: HeaderValue, text: impl Into<Bytes>) -> Reply {
    let mut reply = Response::new(Body::whole(text));
    *reply.status_mut() = status;
    reply.headers_mut().insert(CONTENT_TYPE, content_type);
    reply
}

#[cfg(test)]
#[path = "reply_tests.rs"]
mod tests;
