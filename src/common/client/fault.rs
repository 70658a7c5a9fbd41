//! The classification of failed requests, by status and body. A reverse proxy may have replaced any header.

use super::error_code::is_temporary;
use super::{Answer, ApiError, Error};

/// The reason why a request has failed, as far as it decides what to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Another member, or a later attempt, may succeed. A write may have been applied.
    Unavailable,
    /// A retry would get the same response.
    Refused,
    /// The server lacks the endpoint, or the cluster version is too low for it.
    Unsupported,
}

/// Classifies an unusable response by its status, and by the error of the keys API in its body.
fn classify(status: u16, error: Option<&ApiError>) -> Fault {
    match (status, error) {
        (501, _) | (200..300 | 404 | 405, None) => Fault::Unsupported,
        // In the keys API, 409 is about the idempotency key, of which the next attempt has a new one.
        (408 | 429 | 500.., _) | (409, Some(_)) => Fault::Unavailable,
        _ => Fault::Refused,
    }
}

#[doc(hidden)]
impl Answer {
    /// Classifies the response; none for a success.
    pub(crate) fn fault(&self) -> Option<Fault> {
        let error = || serde_json::from_slice(&self.body).ok();
        (!self.is_success()).then(|| classify(self.status, error().as_ref()))
    }

    /// Returns whether the request has failed, and a retry may succeed.
    pub fn is_unavailable(&self) -> bool {
        self.fault() == Some(Fault::Unavailable)
    }

    /// Returns whether a request about keys may succeed at another member: also after the 501 of a read-only worker.
    pub fn is_worth_failover(&self) -> bool {
        self.is_unavailable() || self.status == 501
    }
}

#[doc(hidden)]
impl Error {
    /// Classifies the error. [`Answer::fault`] is more exact, since an error of the API has lost its status.
    pub fn fault(&self) -> Fault {
        match self {
            Self::NoMember(_) | Self::NoResponse { .. } => Fault::Unavailable,
            Self::Api(error) if is_temporary(error.error_code) => Fault::Unavailable,
            Self::Api(_) => Fault::Refused,
            Self::InvalidResponse { status, .. } => classify(*status, None),
        }
    }
}

/// Returns whether a status is one with which a proxy reports a rate limit, or that it has no member.
pub(super) fn is_proxy_outage(status: u16) -> bool {
    matches!(status, 429 | 502..=504)
}
