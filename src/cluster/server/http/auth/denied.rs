//! Authorization failures, with their remedies.

use std::net::IpAddr;
use std::time::Instant;

use hyper::Request;
use tracing::warn;

use oxetcd_system::host::log_limit::LogLimit;

use crate::http::Source;

/// The number of characters of a path that are logged.
const PATH_LENGTH_MAX: usize = 200;

/// The refusal of a request because of its caller. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Denied {
    /// Access control is enabled, and the caller's user or the role `guest` is not entitled to this.
    #[error("Insufficient credentials")]
    Credentials,
    /// The user name or the password is wrong. Clients of etcd 2 know only one text for both.
    #[error("Insufficient credentials")]
    Password,
    /// Access control is disabled, and the caller is not on the host of a member.
    #[error(
        "only a caller on the host of a member may do this: run etcdctl there, or enable access control \
         and use the credentials of root"
    )]
    Remote,
    /// The caller has a public address, and the port is neither protected nor meant for such callers.
    #[error(
        "the caller's address {caller} is public, and this port serves only private networks: use a private address, or \
         protect the port with client certificates or access control; to serve everyone on purpose, name a public address \
         or 0.0.0.0 in {option}"
    )]
    Public {
        caller: IpAddr,
        option: &'static str,
    },
    /// The request is for a host name that is not one of this host.
    #[error("{0:?} is not a name of this host: use its address, or add the name to -allowed-hosts")]
    Host(String),
    /// The request comes from a web page whose origin is not allowed.
    #[error("web pages of {0:?} may not change anything: add the origin to -cors to allow it")]
    Origin(String),
    /// With managed TLS, the key of the connection or its token is refused.
    #[error("{0}")]
    Enrolment(String),
    /// The request is about the caller's own host, which is not known.
    #[error(
        "the cluster cannot tell which host this is: send the request to the member or worker on this host, \
         at its socket or a loopback address"
    )]
    Hostless,
    /// The caller's host has the name of a member, or of another host that is enrolled.
    #[error("{0} is the name of a member or an enrolled host: give this worker another -name")]
    OtherHost(String),
}

impl Denied {
    /// Returns the value of `X-Etcd-Refusal`, which tells the two causes of a 401 apart.
    pub(crate) fn kind(&self) -> Option<&'static str> {
        match self {
            Self::Credentials => Some("permission"),
            Self::Password => Some("password"),
            Self::Remote
            | Self::Public { .. }
            | Self::Host(_)
            | Self::Origin(_)
            | Self::Enrolment(_)
            | Self::Hostless
            | Self::OtherHost(_) => None,
        }
    }

    /// Logs the refusal, once per client and minute.
    pub(crate) fn log<B>(&self, source: &Source, request: &Request<B>) {
        static LOG_LIMIT: LogLimit<Option<IpAddr>> = LogLimit::new();
        if let Some(suppressed) = LOG_LIMIT.allow(source.network(), Instant::now()) {
            let (method, path) = (request.method(), request.uri().path());
            let path: String = path.chars().take(PATH_LENGTH_MAX).collect();
            warn!(client = %source, %method, path, reason = %self, refusal = self.kind(), suppressed, "request refused");
        }
    }
}
