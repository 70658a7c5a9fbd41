//! The errors of a client.

use std::time::Duration;

use oxetcd_base::cluster::Address;
use oxetcd_system::net::ConnectError;

use super::api_error::ApiError;
use super::error_code::{HISTORY_CLEARED, UNAUTHORIZED};

/// The error of a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No member received the request; the cause for each. Nothing was done.
    #[error("{}", list_causes(.0))]
    NoMember(Vec<(Address, Cause)>),
    /// The request was sent and no complete response came: it may or may not have been done.
    #[error("{member}: {cause}; the request may have been executed")]
    NoResponse {
        /// The member.
        member: Address,
        /// The cause.
        cause: Box<Cause>,
        /// The store's index in the headers of the response, if they came.
        index: Option<u64>,
    },
    /// The API refused the request.
    #[error("{0}")]
    Api(ApiError),
    /// The response is not one of the v2 API.
    #[error("{member}: {} with status {status}: {cause}", name_response(*.status))]
    InvalidResponse {
        /// The member.
        member: Address,
        /// The response's status.
        status: u16,
        /// The defect of the response.
        cause: String,
    },
}

/// The cause of a failure at one member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// No connection was opened.
    #[error("{0}")]
    Connect(ConnectError),
    /// No response within this time.
    #[error("no response within {} s", .0.as_secs_f64())]
    Timeout(Duration),
    /// The connection failed before a response; the HTTP library's message.
    #[error("connection failed: {0}")]
    Connection(String),
    /// The response ended early; the HTTP library's message.
    #[error("response interrupted: {0}")]
    Interrupted(String),
    /// The request's target is not a valid URI.
    #[error("{0:?} is not a valid request target")]
    Target(String),
    /// A redirect to this location, which is not valid.
    #[error("redirected to {0:?}, not a valid URL")]
    BadRedirect(String),
    /// A redirect from https to this location, which is not encrypted.
    #[error("redirected from https to {0:?}, which is not encrypted")]
    InsecureRedirect(String),
    /// The server at this URL has no TLS, so it must not get the password.
    #[error("the password is not sent to {0}, which is not encrypted")]
    Unencrypted(String),
    /// The body of the response has more than this many bytes.
    #[error("response longer than {0} bytes")]
    TooLong(usize),
    /// More redirects than are followed.
    #[error("too many redirects")]
    TooManyRedirects,
    /// The response to `/v2/machines` has this status.
    #[error("status {0} in response to a request for the members")]
    NoMembers(u16),
    /// The response to `/v2/machines` has this entry, and what is wrong with it.
    #[error("listed a member {0:?}, which {1}")]
    BadMember(String, String),
    /// The response is not one of the v2 API.
    #[error("not a server of the v2 API")]
    NotTheApi,
    /// The response has this status and no error of the API.
    #[error("response with status {0}")]
    Status(u16),
    /// The API refused the request for now.
    #[error("{0}")]
    Api(ApiError),
    /// The response to a watch is not an event; the parser's message.
    #[error("response to a watch is not an event: {0}")]
    NotAnEvent(String),
    /// The member sent an event that it had sent before.
    #[error("an event was sent twice")]
    RepeatedEvent,
}

/// A failed request to one member, and how far it got.
#[derive(Clone)]
pub(super) struct Failure {
    /// Whether the member may have received the request.
    pub(super) sent: bool,
    /// The cause.
    pub(super) cause: Cause,
    /// The store's index, if the response's headers came.
    pub(super) index: Option<u64>,
}

impl Failure {
    /// The member did not receive the request.
    pub(super) fn unsent(cause: Cause) -> Self {
        Self {
            sent: false,
            cause,
            index: None,
        }
    }

    /// The member may have received the request.
    pub(super) fn sent(cause: Cause) -> Self {
        Self {
            sent: true,
            ..Self::unsent(cause)
        }
    }
}

impl Error {
    /// Returns whether the API refused the caller (110).
    #[doc(hidden)]
    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Api(error) if error.error_code == UNAUTHORIZED)
    }

    /// Whether the API reports that the requested events are no longer in its history (401).
    pub fn is_history_cleared(&self) -> bool {
        match self {
            Self::Api(error) => error.error_code == HISTORY_CLEARED,
            Self::NoMember(_) | Self::NoResponse { .. } | Self::InvalidResponse { .. } => false,
        }
    }
}

fn name_response(status: u16) -> &'static str {
    match status {
        403 => "refused",
        _ => "invalid response",
    }
}

fn list_causes(tried: &[(Address, Cause)]) -> String {
    if tried.is_empty() {
        return "no member is known".to_owned();
    }
    let causes = tried
        .iter()
        .map(|(member, cause)| format!("{member}: {cause}"));
    causes.collect::<Vec<_>>().join("; ")
}
