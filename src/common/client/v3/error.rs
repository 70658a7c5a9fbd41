//! The errors of the v3 API, and reading them from the gateway's JSON.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tonic::Code;

use oxetcd_base::cluster::Address;
use oxetcd_base::util::user_file::excerpt;

use crate::Answer;

/// etcd's text for a revision that was compacted.
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// etcd's text for a request that was refused before it was proposed.
const NO_LEADER: &str = "etcdserver: no leader";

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

/// A part of the plain text with which etcd's gateway refuses a client certificate that has a common name.
const COMMON_NAME: &str = "CommonName";

/// The error of a call or a watch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No member received the request, no response came, or it is not one of the gateway.
    #[error(transparent)]
    Client(#[from] crate::Error),
    /// The API refused the request, with this gRPC code and text.
    #[error("{message}")]
    Status { code: Code, message: String },
    /// The server has no gateway (404).
    #[error("{0} does not serve the v3 API")]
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

/// The body of an error. In a stream, etcd calls the code `grpc_code`.
#[derive(Deserialize)]
struct Status {
    #[serde(alias = "grpc_code")]
    code: i32,
    message: String,
}

/// One line of a stream.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Line<T> {
    Result(T),
    Error(Status),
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

    /// Returns whether etcd's gateway refused the client certificate for its common name.
    pub fn is_common_name_refused(&self) -> bool {
        matches!(self, Self::Client(crate::Error::InvalidResponse { cause, .. }) if cause.contains(COMMON_NAME))
    }

    /// Returns whether the user may not use the keys.
    pub fn is_permission_denied(&self) -> bool {
        self.code() == Some(Code::PermissionDenied)
    }

    /// Returns whether access control is on and the caller has no user.
    pub fn is_without_user(&self) -> bool {
        self.message() == NO_USER
    }

    /// Returns whether the caller was refused: for a wrong password, a missing user, or missing rights.
    pub fn is_unauthorized(&self) -> bool {
        self.is_permission_denied()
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

    /// Returns whether the member refused the request because it has no leader.
    pub(super) fn is_without_leader(&self) -> bool {
        self.message() == NO_LEADER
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
        let code = match (name, message) {
            (_, "etcdserver: permission denied") => Code::PermissionDenied,
            (_, "etcdserver: invalid auth token") => Code::Unauthenticated,
            (_, "" | NO_LEADER) => Code::Unavailable,
            _ => (1..=16)
                .map(Code::from_i32)
                .find(|code| format!("{code:?}") == name)
                .unwrap_or(Code::Unknown),
        };
        let message = if message.is_empty() {
            "the member has cancelled the watch"
        } else {
            message
        };
        Self::Status {
            code,
            message: message.to_owned(),
        }
    }

    /// Converts a response that is no success.
    pub(super) fn from_answer(answer: &Answer) -> Self {
        if let Ok(status) = serde_json::from_slice::<Status>(&answer.body) {
            return status.into();
        }
        if let Ok(Line::<()>::Error(status)) = serde_json::from_slice(&answer.body) {
            return status.into();
        }
        if answer.status == 404 {
            return Self::NotServed(answer.member.clone());
        }
        if let Some(reason) = answer.read_refusal() {
            return invalid(&answer.member, answer.status, reason);
        }
        let text = String::from_utf8_lossy(&answer.body);
        invalid(&answer.member, answer.status, excerpt(text.trim()))
    }
}

impl From<Status> for Error {
    fn from(Status { code, message }: Status) -> Self {
        let code = Code::from_i32(code);
        Self::Status { code, message }
    }
}

/// Parses the body of a successful response.
pub(super) fn parse<T: DeserializeOwned>(member: &Address, json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|error| {
        let cause = format!("not a response of the v3 API ({error})");
        invalid(member, 200, cause)
    })
}

/// Parses one line of a stream, which has a message or an error.
pub(super) fn parse_line<T: DeserializeOwned>(member: &Address, json: &[u8]) -> Result<T, Error> {
    match parse(member, json)? {
        Line::Result(message) => Ok(message),
        Line::Error(status) => Err(status.into()),
    }
}

/// Returns the error for a response that the gateway would not send.
pub(super) fn invalid(member: &Address, status: u16, cause: impl Into<String>) -> Error {
    Error::Client(crate::Error::InvalidResponse {
        member: member.clone(),
        status,
        cause: cause.into(),
    })
}
