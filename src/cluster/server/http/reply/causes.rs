//! The statuses and texts of refusals that both forms of errors report.

use hyper::StatusCode;
use hyper::header::HeaderValue;

use oxetcd_base::cluster::Refusal;
use oxetcd_lifecycle::membership::api;
use oxetcd_store::Code;

use super::Reply;
use crate::http::auth::denied::Denied;
use crate::service::Refused;

pub(super) const BUSY_PASSWORDS: &str =
    "too many passwords are being checked; the request was not carried out";

pub(super) fn explain(refused: Refused) -> &'static str {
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

/// Returns the status of a refusal, as the peer port's client reads it.
pub(super) fn refusal_status(refusal: &Refusal) -> StatusCode {
    let number = api::to_status(refusal.kind());
    StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

pub(super) fn denied_status(denied: &Denied) -> (StatusCode, Code) {
    match denied {
        Denied::Credentials | Denied::Password => (StatusCode::UNAUTHORIZED, Code::Unauthorized),
        Denied::Hostless | Denied::OtherHost(_) => {
            (StatusCode::MISDIRECTED_REQUEST, Code::Forbidden)
        }
        Denied::Remote
        | Denied::Public { .. }
        | Denied::Host(_)
        | Denied::Origin(_)
        | Denied::Enrolment(_) => (StatusCode::FORBIDDEN, Code::Forbidden),
    }
}

/// Adds the header that names the kind of a refusal to its response.
pub(super) fn name_refusal(denied: &Denied, mut reply: Reply) -> Reply {
    if let Some(kind) = denied.kind() {
        let kind = HeaderValue::from_static(kind);
        reply.headers_mut().insert("x-etcd-refusal", kind);
    }
    reply
}
