//! The names of the liveness checks: that of a program at its host's daemon, and that of the daemon at a member.

use std::time::Duration;

use hyper::header::{HeaderName, HeaderValue};

/// The request of a program. A worker responds from its own last poll; to any other server it is a quorum read.
pub const LIVENESS_TARGET: &str = "/v2/keys/_etcd?quorum=true&liveness=true";

/// The header with which a poll asks whether the member has a quorum. In a response it has the age of the confirmation in
/// milliseconds, and is missing without one.
pub const QUORUM_HEADER: HeaderName = HeaderName::from_static("x-oxetcd-quorum");

/// The header of a poll's response whose value changes with the members' URLs and CAs.
pub const MEMBERS_HEADER: HeaderName = HeaderName::from_static("x-oxetcd-members");

/// The header with which a daemon's frequent requests decline the parts of a response that it does not read: the date over
/// HTTP/2, and the body of a poll.
pub const MINIMAL_RESPONSE: (HeaderName, HeaderValue) = (
    HeaderName::from_static("x-oxetcd-minimal"),
    HeaderValue::from_static("1"),
);

/// The longest time for which a member delays a poll to confirm its quorum.
pub const QUORUM_WAIT_MAX: Duration = Duration::from_millis(2500);

/// The required freshness of a quorum confirmation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// The member may reuse one that it got for another host.
    Recent,
    /// The member must have applied every write that was acknowledged before the poll.
    Current,
}

impl Freshness {
    /// Returns the value of [`QUORUM_HEADER`] in a request.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Recent => "recent",
            Self::Current => "current",
        }
    }
}
