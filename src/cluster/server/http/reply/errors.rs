//! Errors in the form of the keys API: `errorCode`, `message`, `cause` and `index`.

use bytes::{Bytes, BytesMut};
use hyper::StatusCode;
use hyper::header::HeaderValue;

use oxetcd_base::cluster::{Refusal, RefusalKind};
use oxetcd_store::Code;
use oxetcd_system::limits::Exceeded;

use super::causes::{BUSY_PASSWORDS, denied_status, explain, name_refusal, refusal_status};
use super::messages::refused_access;
use super::{ETCD_INDEX, JSON, Reply, ask_to_retry, whole};
use crate::http::auth::denied::Denied;
use crate::http::v2::json;
use crate::http::v2::params::Rejection;
use crate::service::{Refused, ServiceError};

/// Returns the response to a failed client operation.
pub(in crate::http) fn service_error(failure: &ServiceError, index: u64) -> Reply {
    match failure {
        ServiceError::Denied => denied(&Denied::Credentials, index),
        ServiceError::Store(failure) => error(failure),
        ServiceError::Duplicate(failure) => failed(StatusCode::CONFLICT, failure),
        ServiceError::Access(refusal) => refused_access(refusal),
        ServiceError::Unavailable(reason) => refused(*reason, index),
    }
}

/// Returns the response for an error of the store.
fn error(error: &oxetcd_store::Error) -> Reply {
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

/// Returns the response to a request that is not valid.
pub(in crate::http) fn rejected(rejection: Rejection, index: u64) -> Reply {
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
    error(&oxetcd_store::Error { code, cause, index })
}

/// Returns the response to a client that uses too much.
pub(in crate::http) fn exceeded(exceeded: &Exceeded, index: u64) -> Reply {
    unavailable(Code::RaftInternal, exceeded.to_string(), index)
}

/// Returns the response to a body with another transfer coding than `chunked`.
pub(in crate::http) fn unknown_coding(index: u64) -> Reply {
    let cause = "the only supported transfer coding is chunked".to_owned();
    unread(StatusCode::NOT_IMPLEMENTED, cause, index)
}

/// Returns the response to a request that the cluster did not carry out.
pub(in crate::http) fn refused(refused: Refused, index: u64) -> Reply {
    unavailable(Code::RaftInternal, explain(refused).to_owned(), index)
}

/// Returns the response of endpoints about the leader when there is none.
pub(in crate::http) fn leaderless(index: u64) -> Reply {
    unavailable(Code::LeaderElection, String::new(), index)
}

/// Reports an internal error of this member.
pub(in crate::http) fn unmade(index: u64) -> Reply {
    let cause = "internal error of this member; retry the request".to_owned();
    unavailable(Code::RaftInternal, cause, index)
}

/// Returns the refusal of a change to the cluster, on an administration endpoint about what is at `key`.
pub(in crate::http) fn refused_change(refusal: &Refusal, key: &str, index: u64) -> Reply {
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
    let mut reply = failed(
        refusal_status(refusal),
        &oxetcd_store::Error { code, cause, index },
    );
    if refusal.kind() == RefusalKind::Unavailable {
        ask_to_retry(&mut reply);
    }
    reply
}

/// Returns the refusal of a request because of its caller.
pub(in crate::http) fn denied(denied: &Denied, index: u64) -> Reply {
    let (status, code) = denied_status(denied);
    let cause = denied.to_string();
    name_refusal(
        denied,
        failed(status, &oxetcd_store::Error { code, cause, index }),
    )
}

/// Reports that too many passwords are waiting to be checked.
pub(in crate::http) fn busy_passwords(index: u64) -> Reply {
    unavailable(Code::RaftInternal, BUSY_PASSWORDS.to_owned(), index)
}

/// Returns the response of a proxy that has none from a member.
pub(in crate::http) fn not_forwarded(cause: String) -> Reply {
    unavailable(Code::RaftInternal, cause, 0)
}

/// Returns the response of a read-only proxy to a write, with the status that etcd 2 uses.
pub(in crate::http) fn read_only() -> Reply {
    let error = oxetcd_store::Error {
        code: Code::Forbidden,
        cause: "this proxy is read-only (-proxy readonly); the request was not carried out"
            .to_owned(),
        index: 0,
    };
    failed(StatusCode::NOT_IMPLEMENTED, &error)
}

pub(super) fn unread(status: StatusCode, cause: String, index: u64) -> Reply {
    failed(
        status,
        &oxetcd_store::Error {
            code: Code::InvalidForm,
            cause,
            index,
        },
    )
}

fn unavailable(code: Code, cause: String, index: u64) -> Reply {
    let mut reply = error(&oxetcd_store::Error { code, cause, index });
    ask_to_retry(&mut reply);
    reply
}

fn failed(status: StatusCode, error: &oxetcd_store::Error) -> Reply {
    let mut reply = whole(status, JSON, error_json(error));
    reply
        .headers_mut()
        .insert(ETCD_INDEX, HeaderValue::from(error.index));
    reply
}

pub(super) fn error_json(error: &oxetcd_store::Error) -> Bytes {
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
