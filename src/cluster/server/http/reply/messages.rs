//! Errors in the form of etcd 2's endpoints for members, users and roles: only a `message`.

use hyper::StatusCode;

use oxetcd_base::access;
use oxetcd_base::access::hosts::HostRefusal;
use oxetcd_base::cluster::{Refusal, RefusalKind};
use oxetcd_fleet::history::{ChangeRefusal, RefusedChange};
use oxetcd_fleet::rollout;
use oxetcd_lifecycle::membership::enrolment::Verdict;
use oxetcd_system::net::explain::Expired;

use super::causes::{BUSY_PASSWORDS, denied_status, explain, name_refusal, refusal_status};
use super::{ETCD_INDEX, JSON, Reply, ask_to_retry, whole};
use crate::http::auth::denied::Denied;
use crate::http::v2::json;
use crate::service::Refused;
use crate::service::enrolment::hosts::HostError;
use crate::service::rollouts::records::RecordError;

/// Reports a request that the cluster did not carry out.
pub(in crate::http) fn refused_message(refused: Refused) -> Reply {
    message(StatusCode::SERVICE_UNAVAILABLE, explain(refused))
}

/// Reports a refused change of the member with this id.
pub(in crate::http) fn refused_member(refusal: &Refusal, id: &str) -> Reply {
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
    self::message(refusal_status(refusal), message)
}

/// Returns the refusal of a change of members that 2.x makes. Its clients show the message with this status only.
pub(in crate::http) fn refused_member_change(why: &str) -> Reply {
    message(StatusCode::CONFLICT, why)
}

/// Reports that the v2 API is off. A worker reads the index from it.
pub(in crate::http) fn v2_disabled(index: u64) -> Reply {
    let text = "404 page not found: the v2 API is off at this address (see enable-v2)";
    let mut reply = message(StatusCode::NOT_FOUND, text);
    reply.headers_mut().insert(ETCD_INDEX, index.into());
    reply
}

/// Refuses a request because of its caller.
pub(in crate::http) fn denied_message(denied: &Denied) -> Reply {
    name_refusal(denied, message(denied_status(denied).0, denied))
}

/// Returns the refusal of a change of users and roles.
pub(in crate::http) fn refused_access(refusal: &access::Refusal) -> Reply {
    use access::Refusal as R;
    let status = match refusal {
        R::UnknownUser(_) | R::UnknownRole(_) => StatusCode::NOT_FOUND,
        R::UserExists(_)
        | R::RoleExists(_)
        | R::Granted(_)
        | R::NotGranted(_)
        | R::AlreadyEnabled
        | R::AlreadyDisabled
        | R::RoleInUse { .. }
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

/// Returns the refusal of a host, or of a change of the hosts.
pub(in crate::http) fn refused_host(error: &HostError) -> Reply {
    use {HostError as E, HostRefusal as R};
    let status = match error {
        E::Unavailable(refused) => return refused_message(*refused),
        E::Tls(_) => StatusCode::INTERNAL_SERVER_ERROR,
        E::TooFast => StatusCode::TOO_MANY_REQUESTS,
        E::InvalidToken(_) | E::LongLifetime | E::Refused(R::InvalidName) => {
            StatusCode::BAD_REQUEST
        }
        E::Refused(R::UnknownHost(_) | R::UnknownRole(_)) => StatusCode::NOT_FOUND,
        E::NameInUse(_)
        | E::Overtaken(_)
        | E::Unprotected
        | E::NotReplaceable(_)
        | E::ValidToken(..)
        | E::Refused(
            R::NotManaged
            | R::Member(_)
            | R::OtherName(_)
            | R::OtherRole(_)
            | R::NameTaken(_)
            | R::TooMany
            | R::TooManyRevokedKeys
            | R::OldVersion
            | R::DroppedSecret,
        ) => StatusCode::CONFLICT,
        E::ForeignToken
        | E::ExpiredToken(_)
        | E::RootToken
        | E::Unapproved
        | E::LacksCa(_)
        | E::Expired(_)
        | E::Refused(
            R::UnknownKey | R::Revoked(_) | R::RevokedKey | R::RevokedToken(_) | R::Displaced(_),
        ) => StatusCode::FORBIDDEN,
    };
    let verdict = Verdict {
        message: Some(error.to_string()),
        ..Verdict::default()
    };
    whole(status, JSON, json::encode(&verdict))
}

/// Returns whether a status refuses the calling host itself. Others, as for too many connections, may pass by themselves.
pub(in crate::http) fn is_host_refusal(status: StatusCode) -> bool {
    matches!(status, StatusCode::FORBIDDEN | StatusCode::GONE)
}

/// Refuses a caller whose certificate was made from a dropped secret.
pub(in crate::http) fn dropped_secret() -> Reply {
    message(StatusCode::GONE, HostRefusal::DroppedSecret)
}

/// Refuses a request that this caller may not make, whatever its credentials are.
pub(in crate::http) fn forbidden_message(why: impl ToString) -> Reply {
    message(StatusCode::FORBIDDEN, why)
}

/// Reports a body that cannot be parsed.
pub(in crate::http) fn invalid_message(why: &str) -> Reply {
    message(StatusCode::BAD_REQUEST, why)
}

/// Returns the refusal of an operation on rollouts or drains.
pub(in crate::http) fn refused_record(error: &RecordError) -> Reply {
    use {RecordError as E, rollout::Refusal as R};
    let status = match error {
        E::Unavailable(refused) => return refused_message(*refused),
        E::Denied => return denied_message(&Denied::Credentials),
        E::Postponed(_) => StatusCode::SERVICE_UNAVAILABLE,
        E::Invalid(_)
        | E::Refused(R::InvalidName(..) | R::LongReason | R::InvalidStep | R::LargeStep) => {
            StatusCode::BAD_REQUEST
        }
        E::RebootLock(_)
        | E::Conflict(_)
        | E::Refused(
            R::TooMany
            | R::Unreadable(..)
            | R::Unknown
            | R::Copied(_)
            | R::Unproven(_)
            | R::NotWaiting(_)
            | R::CannotRestart(_)
            | R::PausedByRoot,
        ) => StatusCode::CONFLICT,
    };
    message(status, error)
}

/// Returns the refusal of a request about the history.
pub(in crate::http) fn refused_history(refusal: ChangeRefusal) -> Reply {
    use ChangeRefusal as R;
    let status = match refusal {
        R::Unsupported | R::NoProofs => StatusCode::NOT_IMPLEMENTED,
        R::Unverified(_) => StatusCode::PRECONDITION_FAILED,
        R::Denied(_) | R::KeyDenied(_) | R::UndoDenied(_) => StatusCode::UNAUTHORIZED,
        R::Invalid(_) | R::InvalidKey { .. } => StatusCode::BAD_REQUEST,
        R::Unknown(_) => StatusCode::NOT_FOUND,
        R::Outdated | R::ChangedSince { .. } | R::WouldEmpty(_) | R::NoSpace(_) | R::Contended => {
            StatusCode::CONFLICT
        }
    };
    let message = refusal.to_string();
    whole(
        status,
        JSON,
        json::encode(&RefusedChange { message, refusal }),
    )
}

/// Reports that too many passwords are waiting to be checked.
pub(in crate::http) fn busy_passwords_message() -> Reply {
    message(StatusCode::SERVICE_UNAVAILABLE, BUSY_PASSWORDS)
}

/// Reports that another member did not respond.
pub(in crate::http) fn bad_gateway(why: String, expired: Option<Expired>) -> Reply {
    let expired = match expired {
        None => return message(StatusCode::BAD_GATEWAY, why),
        Some(Expired::Local) => serde_json::json!({"certificate": "local"}),
        Some(Expired::Remote { date }) => {
            serde_json::json!({"certificate": "remote", "date": date})
        }
    };
    let body = serde_json::json!({"message": why, "expired": expired});
    whole(StatusCode::BAD_GATEWAY, JSON, format!("{body}\n"))
}

/// Returns an error with a message.
fn message(status: StatusCode, text: impl ToString) -> Reply {
    let body = serde_json::json!({"message": text.to_string()});
    let mut reply = whole(status, JSON, json::encode_line(&body));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        ask_to_retry(&mut reply);
    }
    reply
}
