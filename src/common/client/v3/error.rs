//! The errors of the v3 API.

use tonic::Code;

use oxetcd_base::cluster::Address;

use crate::fault::{Fault, is_proxy_outage};

/// etcd's text for a revision that was compacted.
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// etcd's text for a request that was refused before it was proposed.
const NO_LEADER: &str = "etcdserver: no leader";

/// etcd's text for a call that a learner has refused. Its code differs between etcd 3.5 and 3.6.
const AT_LEARNER: &str = "etcdserver: rpc not supported for learner";

/// The beginnings of etcd's texts for a missing quorum.
const NO_QUORUM: [&str; 4] = [
    NO_LEADER,
    "etcdserver: leader changed",
    "etcdserver: request timed out",
    "context deadline exceeded",
];

/// etcd's text for a missing token.
const NO_USER: &str = "etcdserver: user name is empty";

/// etcd's texts for a missing token, and for one from before a change of rights.
const NEEDS_TOKEN: [&str; 2] = [NO_USER, "etcdserver: revision of auth store is old"];

/// The beginning of etcd's text for a wrong name or password.
const LOGIN_FAILED: &str = "etcdserver: authentication failed";

/// etcd's text for a put that keeps the value of a missing key.
const KEY_NOT_FOUND: &str = "etcdserver: key not found";

/// etcd's text for a grant with the id of an existing lease.
const LEASE_EXISTS: &str = "etcdserver: lease already exists";

/// Parts of the texts of etcd and of gRPC for a request above their limits.
const TOO_LARGE: [&str; 2] = ["too large", "larger than max"];

/// etcd's text for a missing permission.
const PERMISSION_DENIED: &str = "etcdserver: permission denied";

/// The beginnings of etcd's texts whose codes decide what a caller does next. `grpc-proxy` and a cancelled watch pass on only
/// the text.
const CODES: [(&str, Code); 10] = [
    (PERMISSION_DENIED, Code::PermissionDenied),
    ("etcdserver: invalid auth token", Code::Unauthenticated),
    (LOGIN_FAILED, Code::InvalidArgument),
    (NO_USER, Code::InvalidArgument),
    ("etcdserver: request is too large", Code::InvalidArgument),
    ("etcdserver: requested lease not found", Code::NotFound),
    (NO_LEADER, Code::Unavailable),
    ("etcdserver: leader changed", Code::Unavailable),
    ("etcdserver: request timed out", Code::Unavailable),
    // A leader that cannot confirm its leadership refuses the renewal of a lease with this text.
    ("not a primary lessor", Code::Unavailable),
];

/// The error of a call or a watch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No member received the request, no response came, or it is not one of gRPC.
    #[error(transparent)]
    Client(#[from] crate::Error),
    /// The API refused the request, with this gRPC code and text.
    #[error("{message}")]
    Status { code: Code, message: String },
    /// The server does not speak gRPC, as etcd 2 or a proxy for HTTP/1.
    #[error("{0} does not serve the v3 API over gRPC")]
    NotServed(Address),
    /// The events of a watch were compacted; the first revision that can still be watched.
    #[error("{COMPACTED}")]
    Compacted(i64),
    /// The cluster's id has changed, or its revision has fallen.
    #[error(
        "the store at {0} was replaced: its cluster id differs, or its revision is lower than before"
    )]
    Replaced(Address),
}

impl Error {
    /// Returns whether the requested revision was compacted.
    pub fn is_compacted(&self) -> bool {
        matches!(self, Self::Compacted(_)) || self.message() == COMPACTED
    }

    /// Returns whether a put was to keep the value of a key that does not exist.
    pub fn is_key_not_found(&self) -> bool {
        self.message() == KEY_NOT_FOUND
    }

    /// Returns whether a lease with the requested id exists.
    pub fn is_existing_lease(&self) -> bool {
        self.message() == LEASE_EXISTS
    }

    /// Returns whether a request exceeds the limit of the server, or that of gRPC.
    pub fn is_too_large(&self) -> bool {
        matches!(
            self.code(),
            Some(Code::InvalidArgument | Code::ResourceExhausted | Code::OutOfRange)
        ) && TOO_LARGE.iter().any(|text| self.message().contains(text))
    }

    /// Returns whether the user may not use the keys.
    pub fn is_permission_denied(&self) -> bool {
        self.message().starts_with(PERMISSION_DENIED)
    }

    /// Returns whether the caller was refused for a reason that no role can change, such as a revoked certificate.
    pub(super) fn is_caller_refused(&self) -> bool {
        self.code() == Some(Code::PermissionDenied) && !self.is_permission_denied()
    }

    /// Returns whether a proxy has reported an outage in place of a member.
    pub(super) fn is_proxy_outage(&self) -> bool {
        matches!(self, Self::Client(crate::Error::InvalidResponse { status, .. }) if is_proxy_outage(*status))
    }

    /// Returns whether access control is on and the caller has no user.
    pub fn is_without_user(&self) -> bool {
        self.message() == NO_USER
    }

    /// Returns whether the caller was refused: for a wrong password, a missing user, or missing rights.
    pub fn is_unauthorized(&self) -> bool {
        self.code() == Some(Code::PermissionDenied)
            || self.is_token_rejected()
            || self.message().starts_with(LOGIN_FAILED)
    }

    /// Returns whether another member, or a later attempt, may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Client(_) => true,
            Self::Status { code, .. } => matches!(
                code,
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
            ),
            Self::NotServed(_) | Self::Compacted(_) | Self::Replaced(_) => false,
        }
    }

    /// Classifies the error. A limit of the server or a full quota counts as an outage.
    pub fn fault(&self) -> Fault {
        match self {
            Self::Client(error) => error.fault(),
            _ if self.is_transient() => Fault::Unavailable,
            _ if self.is_too_large() => Fault::Refused,
            Self::Status {
                code: Code::ResourceExhausted | Code::Unknown | Code::Internal,
                ..
            } => Fault::Unavailable,
            Self::NotServed(_)
            | Self::Status {
                code: Code::Unimplemented,
                ..
            } => Fault::Unsupported,
            Self::Status { .. } | Self::Compacted(_) | Self::Replaced(_) => Fault::Refused,
        }
    }

    /// Returns whether the member refused the request as it does without a quorum.
    pub fn may_lack_quorum(&self) -> bool {
        NO_QUORUM
            .iter()
            .any(|text| self.message().starts_with(text))
    }

    /// Returns whether a new token may help.
    pub(super) fn is_token_rejected(&self) -> bool {
        self.code() == Some(Code::Unauthenticated) || NEEDS_TOKEN.contains(&self.message())
    }

    /// Returns whether the member refused the request before executing it, so that even a write may go to another.
    pub(super) fn is_unexecuted(&self) -> bool {
        [NO_LEADER, AT_LEARNER].contains(&self.message())
    }

    /// Returns the gRPC code of a refusal.
    pub fn code(&self) -> Option<Code> {
        let Self::Status { code, .. } = self else {
            return None;
        };
        Some(*code)
    }

    /// Returns the text of a refusal; empty for other errors.
    pub(super) fn message(&self) -> &str {
        let Self::Status { message, .. } = self else {
            return "";
        };
        message
    }

    /// Converts the reason of a cancelled watch, which may have the form `rpc error: code = NAME desc = TEXT`.
    pub(super) fn from_cancel_reason(reason: &str) -> Self {
        let wrapped = reason.strip_prefix("rpc error: code = ");
        let (name, message) = wrapped
            .and_then(|rest| rest.split_once(" desc = "))
            .unwrap_or(("", reason));
        if message.is_empty() {
            return Self::from_status(Code::Unavailable, "the member has cancelled the watch");
        }

        let mut codes = (1..=16).map(Code::from_i32);
        let code = codes.find(|code| format!("{code:?}") == name);
        Self::from_status(code.unwrap_or(Code::Unknown), message)
    }

    /// Converts the status of a call. An unknown code is taken from etcd's text.
    pub(super) fn from_status(mut code: Code, message: &str) -> Self {
        if message == AT_LEARNER {
            code = Code::Unavailable;
        } else if code == Code::Unknown
            && let Some((_, known)) = CODES.iter().find(|(text, _)| message.starts_with(text))
        {
            code = *known;
        }
        Self::Status {
            code,
            message: message.to_owned(),
        }
    }
}

/// Returns the error for a response that a gRPC server would not send.
pub(super) fn invalid(member: &Address, status: u16, cause: impl Into<String>) -> Error {
    Error::Client(crate::Error::InvalidResponse {
        member: member.clone(),
        status,
        cause: cause.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_s_refusal_lets_a_write_go_to_another_member() {
        let learner = "etcdserver: rpc not supported for learner";
        for (code, text, is_transient, is_unexecuted) in [
            (Code::Unavailable, learner, true, true),
            (Code::FailedPrecondition, learner, true, true),
            (Code::Unknown, "not a primary lessor", true, false),
            (
                Code::FailedPrecondition,
                "etcdserver: not leader",
                false,
                false,
            ),
        ] {
            let error = Error::from_status(code, text);
            assert_eq!(
                (error.is_transient(), error.is_unexecuted()),
                (is_transient, is_unexecuted),
                "{text}"
            );
        }
    }
}
