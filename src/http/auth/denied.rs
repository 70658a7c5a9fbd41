//! Why a caller may not do what it asks for, and what would be needed.

use std::fmt;
use std::net::IpAddr;
use std::time::Instant;

use hyper::Request;
use tracing::warn;

use crate::host::log_limit::LogLimit;
use crate::http::Source;

/// How much of a path is logged.
const PATH_LENGTH_MAX: usize = 200;

/// Why a request is refused because of its caller. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Denied {
    /// Access control is enabled, and the caller's user or the role `guest` is not entitled to this, or the
    /// password is wrong.
    Credentials,
    /// Access control is disabled, and the caller is not on the host of a member.
    Remote,
    /// The request is for a host name that is not one of this host.
    Host(String),
    /// The request comes from a web page whose origin is not allowed.
    Origin(String),
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Credentials => f.write_str("Insufficient credentials"),
            Self::Remote => f.write_str(
                "only a caller on the host of a member may do this: run etcdctl there, or enable access control \
                 and use the credentials of root",
            ),
            Self::Host(host) => write!(
                f,
                "{host:?} is not a name of this host: use its address, or add the name to -allowed-hosts"
            ),
            Self::Origin(origin) => write!(
                f,
                "web pages of {origin:?} may not change anything: add the origin to -cors to allow it"
            ),
        }
    }
}

impl Denied {
    /// Log the refusal, once per client and minute.
    pub(crate) fn log<B>(&self, source: &Source, request: &Request<B>) {
        static LOG_LIMIT: LogLimit<Option<IpAddr>> = LogLimit::new();
        if let Some(suppressed) = LOG_LIMIT.allow(source.network(), Instant::now()) {
            let (method, path) = (request.method(), request.uri().path());
            let path: String = path.chars().take(PATH_LENGTH_MAX).collect();
            warn!(client = %source, %method, path, reason = %self, suppressed, "request refused");
        }
    }
}
